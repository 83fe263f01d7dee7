/**
 * Pages of names, of those that the asker may read. Only the allowed prefixes are walked: neither the length of a page nor its `next` may tell of
 * other names. All of these throw ProtocolError FORBIDDEN where he may read no name that was asked for.
 */
import type { ListQuery, Verb } from '@leasehold/protocol'
import type { AppliedState } from '../replica/index.js'
import type { AuthContext } from './auth-context.js'

const nameOf = ({ name }: { readonly name: string }): string => name

export function listLeases(state: AppliedState, auth: AuthContext, query: ListQuery) {
  const read = (subquery: ListQuery) => state.list(subquery).leases
  return listAllowed(auth, 'lease:read', query, read, (lease) => lease[0])
}

export function listQuotas(state: AppliedState, auth: AuthContext, query: ListQuery) {
  return listAllowed(auth, 'quota:read', query, (subquery) => state.listQuotas(subquery).quotas, nameOf)
}

export function listPools(state: AppliedState, auth: AuthContext, query: ListQuery) {
  return listAllowed(auth, 'pool:read', query, (subquery) => state.listPools(subquery).pools, nameOf)
}

function listAllowed<Row>(
  auth: AuthContext,
  verb: Verb,
  { prefix, after, limit }: ListQuery,
  read: (subquery: ListQuery) => readonly Row[],
  name: (row: Row) => string,
): { readonly rows: readonly Row[]; readonly next: string | null } {
  auth.authorizeAny([verb], prefix)
  const rows: Row[] = []
  for (const allowed of auth.rights.within(verb, prefix)) {
    // One more than fits tells that the listing goes on.
    rows.push(...read({ prefix: allowed, after, limit: limit + 1 - rows.length }))
    if (rows.length > limit) return { rows: rows.slice(0, limit), next: name(rows[limit - 1]!) }
  }
  return { rows, next: null }
}

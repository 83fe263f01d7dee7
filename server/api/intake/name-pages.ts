/**
 * Paged listings of the leases, quotas and pools that the caller may read. Only allowed prefixes are scanned, so
 * neither a page's length nor its `next` reveals other names. Throws ProtocolError FORBIDDEN if the caller may read
 * no name under the requested prefix.
 */
import type { ListQuery, Verb } from '@leasehold/protocol'
import type { AppliedState } from '../../replica/index.js'
import type { AuthContext } from './auth-context.js'

const nameOf = ({ name }: { readonly name: string }): string => name

export function listLeases(state: AppliedState, auth: AuthContext, query: ListQuery) {
  const read = (subquery: ListQuery) => state.list(subquery).leases
  return listAllowed(auth, 'lease:read', query, read, (lease) => lease.name)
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
    // One extra row shows whether there is a next page.
    rows.push(...read({ prefix: allowed, after, limit: limit + 1 - rows.length }))
    if (rows.length > limit) return { rows: rows.slice(0, limit), next: name(rows[limit - 1]!) }
  }
  return { rows, next: null }
}

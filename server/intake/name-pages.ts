/**
 * Pages of names, of those that the asker may read. Only the allowed prefixes are walked: neither the length of a page nor its `next` may tell of
 * other names. All of these throw ProtocolError FORBIDDEN where he may read no name that was asked for.
 */
import type { ListQuery, Verb } from '@leasehold/protocol'
import type { AppliedState } from '../replica/index.js'
import type { AuthContext } from './auth-context.js'

const nameOf = ({ name }: { readonly name: string }): string => name

export function listLeases(state: AppliedState, pass: AuthContext, query: ListQuery) {
  const read = (part: ListQuery) => state.list(part).leases
  return pageOf(pass, 'lease:read', query, read, (lease) => lease[0])
}

export function listQuotas(state: AppliedState, pass: AuthContext, query: ListQuery) {
  return pageOf(pass, 'quota:read', query, (part) => state.listQuotas(part).quotas, nameOf)
}

export function listPools(state: AppliedState, pass: AuthContext, query: ListQuery) {
  return pageOf(pass, 'pool:read', query, (part) => state.listPools(part).pools, nameOf)
}

function pageOf<Row>(
  pass: AuthContext,
  verb: Verb,
  { prefix, after, limit }: ListQuery,
  read: (part: ListQuery) => readonly Row[],
  name: (row: Row) => string,
): { readonly rows: readonly Row[]; readonly next: string | null } {
  pass.demandSome([verb], prefix)
  const rows: Row[] = []
  for (const allowed of pass.rights.within(verb, prefix)) {
    // One more than fits tells that the listing goes on.
    rows.push(...read({ prefix: allowed, after, limit: limit + 1 - rows.length }))
    if (rows.length > limit) return { rows: rows.slice(0, limit), next: name(rows[limit - 1]!) }
  }
  return { rows, next: null }
}

/** Keys of a perKey quota that have another quota instead, or a plan of their own. */
import type { QuotaSpec, TakeItem } from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'

const NONE: ReadonlyMap<string, string> = new Map()
/** A specification never changes: another one takes its place. */
const known = new WeakMap<QuotaSpec, ReadonlyMap<string, string>>()

/** The item as it is taken: from the quota, or under the plan, that its key may have. */
export function resolveKeyOverride(replica: Replica, item: TakeItem): TakeItem {
  if (item.key === null) return item
  const { state } = replica
  const spec = state.quota(item.quota)?.spec
  const quota = spec === undefined ? undefined : namedOf(spec).get(item.key)
  if (quota !== undefined) return { quota, cost: item.cost, key: null }
  const plan = state.keyPlan(item.quota, item.key)
  return plan === null ? item : { ...item, plan }
}

function namedOf(spec: QuotaSpec): ReadonlyMap<string, string> {
  if (spec.keys.length === 0) return NONE
  const before = known.get(spec)
  if (before !== undefined) return before
  const named = new Map(spec.keys)
  known.set(spec, named)
  return named
}

/** Keys of a perKey quota that have another quota instead, or a plan of their own. */
import type { QuotaSpec, TakeItem } from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'

const NONE: ReadonlyMap<string, string> = new Map()
/** Specs are immutable, so they can be cache keys. */
const mappedKeysCache = new WeakMap<QuotaSpec, ReadonlyMap<string, string>>()

/** Applies the key's override, if it has one: another quota to take from, or a plan assigned to the key. */
export function resolveKeyOverride(replica: Replica, item: TakeItem): TakeItem {
  if (item.key === null) return item
  const { state } = replica
  const spec = state.quota(item.quota)?.spec
  const quota = spec === undefined ? undefined : mappedKeys(spec).get(item.key)
  if (quota !== undefined) return { quota, cost: item.cost, key: null }
  const plan = state.keyPlan(item.quota, item.key)
  return plan === null ? item : { ...item, plan }
}

function mappedKeys(spec: QuotaSpec): ReadonlyMap<string, string> {
  if (spec.keys.length === 0) return NONE
  const cached = mappedKeysCache.get(spec)
  if (cached !== undefined) return cached
  const mapped = new Map(spec.keys)
  mappedKeysCache.set(spec, mapped)
  return mapped
}

/** Warns if a limit charges one request twice, as when it is installed on two routers. Both charges stay. */
import { type KeyAndCost, warn } from './key-and-cost.js'
import type { AnyOptions } from './options.js'

interface Charge extends Pick<KeyAndCost, 'key' | 'cost'> {
  readonly quota: string
  /** Identifies the limit. */
  readonly options: AnyOptions
  readonly previous: Charge | undefined
}

const latestCharges = new WeakMap<object, Charge>()

/** Limits that were created separately count as one if they charge the same quota, key and cost. */
export function recordCharge(request: unknown, quota: string, options: AnyOptions, { key, cost }: KeyAndCost): void {
  if (typeof request !== 'object' || request === null) return
  const previous = latestCharges.get(request)
  for (let other = previous; other !== undefined; other = other.previous) {
    if (other.quota !== quota || (other.options !== options && (other.key !== key || other.cost !== cost))) continue
    warn('quota', `${quota} is charged twice for one request; install the limit only once on each route`)
    return
  }
  latestCharges.set(request, { quota, options, key, cost, previous })
}

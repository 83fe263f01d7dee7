/** Warns if a limit charges one request twice, as when it is installed on two routers. Both charges stay. */
import { type KeyAndCost, warn } from './key-and-cost.js'
import type { AnyOptions } from './options.js'

interface Charge extends Pick<KeyAndCost, 'key' | 'cost'> {
  readonly quota: string
  /** Identifies the limit. */
  readonly options: AnyOptions
  readonly previous: Charge | undefined
}

/** Makes a subclass add its fields to an existing object. */
class Existing {
  constructor(target: object) {
    // biome-ignore lint/correctness/noConstructorReturn: the returned object becomes the subclass's `this`
    return target
  }
}

/** A private field on the request. Unlike a symbol it is never printed or copied, and a WeakMap costs 1 µs a request. */
class Charged extends Existing {
  #latest: Charge | undefined

  static latest(request: object): Charge | undefined {
    return #latest in request ? request.#latest : undefined
  }

  static add(request: object, charge: Charge): void {
    const charged = #latest in request ? request : new Charged(request)
    charged.#latest = charge
  }
}

/** Limits that were created separately count as one if they charge the same quota, key and cost. */
export function recordCharge(request: unknown, quota: string, options: AnyOptions, { key, cost }: KeyAndCost): void {
  if (typeof request !== 'object' || request === null || !Object.isExtensible(request)) return
  const previous = Charged.latest(request)
  for (let other = previous; other !== undefined; other = other.previous) {
    if (other.quota !== quota || (other.options !== options && (other.key !== key || other.cost !== cost))) continue
    warn('quota', `${quota} is charged twice for one request; install the limit only once on each route`)
    return
  }
  Charged.add(request, { quota, options, key, cost, previous })
}

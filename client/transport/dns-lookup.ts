/**
 * DNS lookups for dials with short timeouts. If the first nameserver is dead, the system resolver takes 5 s or more,
 * and the dial has timed out by then. So concurrent lookups are coalesced, and a slow result is cached for the next
 * dial. Fast results are not cached, because members move.
 */
import { type LookupAddress, type LookupOptions, lookup } from 'node:dns'
import type { LookupFunction } from 'node:net'
import { type Clocks, systemClocks } from '../time/clocks.js'
import { SmallLru } from '../util/small-lru.js'

/** A result that took this long was too late for the dial that requested it, or nearly so. */
const SLOW_MS = 500
const CACHE_MS = 30_000
const NAMES_MAX = 64

type LookupCallback = (error: NodeJS.ErrnoException | null, address: string | LookupAddress[], family?: number) => void
type SystemLookup = (name: string, options: LookupOptions, callback: LookupCallback) => void

/** Wraps `systemLookup` with coalescing and the cache of slow results, for the `lookup` option of Node's sockets. */
export function coalescingLookup(systemLookup: SystemLookup = lookup, clocks: Clocks = systemClocks): LookupFunction {
  const inFlight = new Map<string, LookupCallback[]>()
  const slow = new SmallLru<{ readonly answer: Parameters<LookupCallback>; readonly untilMs: number }>(NAMES_MAX)
  return (name, options, callback) => {
    const key = JSON.stringify([name, options.family, options.hints, options.all])
    const cached = slow.get(key)
    if (cached !== undefined && clocks.monotonicMs() < cached.untilMs) {
      process.nextTick(callback, ...cached.answer)
      return
    }
    const waiting = inFlight.get(key)
    if (waiting !== undefined) {
      waiting.push(callback)
      return
    }
    const all = [callback]
    inFlight.set(key, all)
    let isSlow = false
    // A result that is ready when a stall of this process ends was not slow, so pending I/O runs first.
    const timer = clocks.after(SLOW_MS, () =>
      clocks.soon(() => {
        isSlow = true
      }),
    )
    systemLookup(name, options, (...answer) => {
      inFlight.delete(key)
      timer.cancel()
      if (answer[0] === null && isSlow) slow.set(key, { answer, untilMs: clocks.monotonicMs() + CACHE_MS })
      for (const one of all) one(...answer)
    })
  }
}

/** Rotates through a name's addresses, so that a new connection does not reach the same member as the last one. */
export class RotatingLookup {
  readonly #lookup: LookupFunction
  /** The address last connected to, by host and port. */
  readonly #last = new SmallLru<string | undefined>(NAMES_MAX)

  constructor(lookup: LookupFunction) {
    this.#lookup = lookup
  }

  connected(host: string, address: string | undefined): void {
    this.#last.set(host, address)
  }

  lookupFor(host: string): LookupFunction {
    return (name, options, callback) =>
      this.#lookup(name, options, (error, all, family) => {
        if (error !== null || !Array.isArray(all)) return callback(error, all, family)
        const last = all.find(({ address }) => address === this.#last.get(host))
        if (last === undefined) return callback(null, all)
        // Sorted, because DNS servers rotate their answers too. The family that worked stays first.
        const same = all.filter((one) => one.family === last.family).sort((a, b) => (a.address < b.address ? -1 : 1))
        const next = same.indexOf(last) + 1
        const otherFamily = all.filter((one) => one.family !== last.family)
        callback(null, [...same.slice(next), ...same.slice(0, next), ...otherFamily])
      })
  }
}

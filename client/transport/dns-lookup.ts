/**
 * Looks up the names of members for connections that do not wait long. Where the first nameserver is dead the system takes five
 * seconds and more, and a connection has been given up by then. So what is under way is never asked for twice, and an answer that
 * took long is kept for the next try. Any other is asked for anew each time: members move.
 */
import { type LookupAddress, type LookupOptions, lookup } from 'node:dns'
import type { LookupFunction } from 'node:net'
import { SmallLru } from '../util/small-lru.js'

/** An answer that took so long came too late for whoever asked first, or nearly so. */
const SLOW_MS = 500
const CACHE_MS = 30_000
const NAMES_MAX = 64

type LookupCallback = (error: NodeJS.ErrnoException | null, address: string | LookupAddress[], family?: number) => void
type SystemLookup = (name: string, options: LookupOptions, callback: LookupCallback) => void

/** A lookup as node's sockets take it. `find` asks the system. */
export function coalescingLookup(
  systemLookup: SystemLookup = lookup,
  nowMs: () => number = () => performance.now(),
): LookupFunction {
  const inFlight = new Map<string, LookupCallback[]>()
  const slow = new SmallLru<{ readonly answer: Parameters<LookupCallback>; readonly untilMs: number }>(NAMES_MAX)
  return (name, options, callback) => {
    const key = JSON.stringify([name, options.family, options.hints, options.all])
    const cached = slow.get(key)
    if (cached !== undefined && nowMs() < cached.untilMs) {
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
    const sinceMs = nowMs()
    systemLookup(name, options, (...answer) => {
      inFlight.delete(key)
      const doneMs = nowMs()
      if (answer[0] === null && doneMs - sinceMs >= SLOW_MS) slow.set(key, { answer, untilMs: doneMs + CACHE_MS })
      for (const one of all) one(...answer)
    })
  }
}

/** Round-robin over the addresses of a name, so that a new connection does not return to the member that the last one reached. */
export class RotatingLookup {
  readonly #lookup: LookupFunction
  /** By host and port. */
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
        callback(null, [
          ...same.slice(next),
          ...same.slice(0, next),
          ...all.filter((one) => one.family !== last.family),
        ])
      })
  }
}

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
const KEPT_MS = 30_000
const NAMES_MAX = 64

type Found = (error: NodeJS.ErrnoException | null, address: string | LookupAddress[], family?: number) => void
type Find = (name: string, options: LookupOptions, found: Found) => void

/** A lookup as node's sockets take it. `find` asks the system. */
export function patientLookup(find: Find = lookup, nowMs: () => number = () => performance.now()): LookupFunction {
  const underWay = new Map<string, Found[]>()
  const slow = new SmallLru<{ readonly answer: Parameters<Found>; readonly untilMs: number }>(NAMES_MAX)
  return (name, options, found) => {
    const key = JSON.stringify([name, options.family, options.hints, options.all])
    const kept = slow.get(key)
    if (kept !== undefined && nowMs() < kept.untilMs) {
      process.nextTick(found, ...kept.answer)
      return
    }
    const waiting = underWay.get(key)
    if (waiting !== undefined) {
      waiting.push(found)
      return
    }
    const all = [found]
    underWay.set(key, all)
    const sinceMs = nowMs()
    find(name, options, (...answer) => {
      underWay.delete(key)
      const nowIsMs = nowMs()
      if (answer[0] === null && nowIsMs - sinceMs >= SLOW_MS) slow.set(key, { answer, untilMs: nowIsMs + KEPT_MS })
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
    return (name, options, found) =>
      this.#lookup(name, options, (error, all, family) => {
        if (error !== null || !Array.isArray(all)) return found(error, all, family)
        const last = all.find(({ address }) => address === this.#last.get(host))
        if (last === undefined) return found(null, all)
        // Sorted, because DNS servers rotate their answers too. The family that worked stays first.
        const same = all.filter((one) => one.family === last.family).sort((a, b) => (a.address < b.address ? -1 : 1))
        const next = same.indexOf(last) + 1
        found(null, [...same.slice(next), ...same.slice(0, next), ...all.filter((one) => one.family !== last.family)])
      })
  }
}

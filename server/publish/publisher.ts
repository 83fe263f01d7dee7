/**
 * Sends pool maps to watching clients with constant work: worker states every second and the map at a fixed interval,
 * whether or not anything changed. A mass failure therefore causes no extra load. The one exception is a client whose
 * map has no workers left, which gets its next map early.
 *
 * Only the latest frames matter, so nothing is queued. A reader that has not drained its previous frames is skipped,
 * and eventually dropped.
 */
import { type ErrorCode, type PoolMap, ProtocolError, REMOVED, WORKER } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../ports/index.js'
import type { Replica } from '../replica/index.js'
import { PUBLISH_LIMITS, type PublishLimits } from './limits.js'
import { type Edition, editionOf, hasAnybody, statesOf } from './published-pool.js'

/** The receiving end of a pool watch. */
export interface PoolReader {
  /** Sends all of the frames, or returns false and sends none if earlier frames are still buffered. */
  take(frames: readonly Uint8Array[]): boolean
  /** The watch was dropped because the reader is too slow. No further calls follow. */
  tooSlow(detail: string): void
  /** The pool was deleted. No further calls follow. */
  ended(code: ErrorCode, detail: string): void
}

export interface PoolWatch {
  readonly epoch: number
  /** Safe to call twice. */
  close(): void
}

export interface PublisherOptions {
  readonly replica: Pick<Replica, 'state'>
  readonly clock: Clock
  readonly telemetry: Telemetry
  /** Overrides for tests. */
  readonly limits?: Partial<PublishLimits>
}

interface Watcher {
  readonly reader: PoolReader
  /** It gets maps with the pool's history and states with REMOVED. Clients of 0.2.0 can read neither. */
  readonly extended: boolean
  /** The time slot in which it is served. */
  readonly slot: number
  /** Offset of its maps within the map interval, in seconds. */
  readonly delayS: number
  /** The map it received last. */
  edition: Edition
  /** True if it received that map ahead of schedule. */
  ahead: boolean
  skips: number
}

interface Published {
  /** The pool as of the last refresh. */
  now: PoolMap
  edition: Edition
  /** The encoded states for each map that some watcher has. Cleared every second. */
  states: Map<Edition, { readonly basic: Uint8Array; readonly extended: Uint8Array }>
  /** Cached results of `isStranded`. Cleared every second. */
  stranded: Map<Edition, boolean>
  /** The watchers, by time slot. */
  readonly slots: readonly Set<Watcher>[]
}

export class Publisher {
  readonly #options: PublisherOptions
  readonly #limits: PublishLimits
  readonly #pools = new Map<string, Published>()
  #stopTimer: (() => void) | null = null
  /** The last time slot that was served, counted from the clock's origin. */
  #lastSlot = 0
  #watches = 0
  #skipped = 0

  constructor(options: PublisherOptions) {
    this.#options = options
    this.#limits = { ...PUBLISH_LIMITS, ...options.limits }
  }

  /**
   * Sends the map and the states immediately, and then on schedule. `phase` is any non-negative integer; it spreads
   * readers over time. Throws a ProtocolError with POOL_NOT_FOUND or LIMIT_REACHED.
   */
  watch(name: string, phase: number, reader: PoolReader, extended = false): PoolWatch {
    const { slots, watchesMax } = this.#limits
    if (this.#watches >= watchesMax)
      throw new ProtocolError('LIMIT_REACHED', `at most ${watchesMax} watches of pools on a member`)
    const published = this.#pools.get(name) ?? this.#openPool(name)
    const { edition } = published
    const watcher = {
      reader,
      extended,
      slot: phase % slots,
      delayS: Math.floor(phase / slots),
      edition,
      ahead: false,
      skips: 0,
    }
    const slot = published.slots[watcher.slot]!
    slot.add(watcher)
    this.#watches++
    this.#start()
    reader.take([mapFor(watcher, edition), statesFor(watcher, published, edition)])
    return { epoch: edition.table.epoch, close: () => this.#remove(name, slot, watcher) }
  }

  /** Safe to call twice. Readers are not notified, because their sessions are closing too. */
  close(): void {
    this.#stopTimer?.()
    this.#stopTimer = null
    this.#pools.clear()
  }

  #openPool(name: string): Published {
    const now = this.#options.replica.state.poolMap(name)
    if (now === null) throw new ProtocolError('POOL_NOT_FOUND', `there is no pool ${name}`)
    const slots = Array.from({ length: this.#limits.slots }, () => new Set<Watcher>())
    const edition = editionOf(now, null, this.#limits)
    const published = { now, edition, states: new Map(), stranded: new Map(), slots }
    this.#pools.set(name, published)
    return published
  }

  #remove(name: string, slot: Set<Watcher>, watcher: Watcher): void {
    if (!slot.delete(watcher)) return
    this.#watches--
    if (this.#pools.get(name)?.slots.every(({ size }) => size === 0)) this.#pools.delete(name)
    if (this.#pools.size > 0) return
    this.#stopTimer?.()
    this.#stopTimer = null
    this.#updateGauges()
  }

  /** Starts the timer, which runs only while there are watchers. */
  #start(): void {
    if (this.#stopTimer !== null) return
    this.#lastSlot = this.#currentSlot()
    this.#stopTimer = this.#options.clock.every(this.#slotMs, () => this.#tick())
  }

  get #slotMs(): number {
    return this.#limits.statesEveryMs / this.#limits.slots
  }

  #currentSlot(): number {
    return Math.floor(this.#options.clock.monotonicMs() / this.#slotMs)
  }

  /** Serves the time slots that have elapsed. After a long stall, each watcher is served only once. */
  #tick(): void {
    const now = this.#currentSlot()
    const { slots } = this.#limits
    for (let slot = Math.max(this.#lastSlot + 1, now - slots + 1); slot <= now; slot++) {
      if (slot % slots === 0) this.#refresh()
      for (const [name, published] of this.#pools) this.#serve(name, published, slot)
    }
    this.#lastSlot = Math.max(this.#lastSlot, now)
  }

  #serve(name: string, published: Published, slot: number): void {
    const { edition, slots } = published
    const second = Math.floor(slot / slots.length)
    const everyS = edition.everyMs / this.#limits.statesEveryMs
    const soonS = Math.ceil(everyS / this.#limits.soonerTimes)
    const watchers = slots[slot % slots.length]!
    for (const watcher of watchers) {
      const turn = second + watcher.delayS
      const inTurn = turn % everyS === 0
      const sooner = !inTurn && turn % soonS === 0 && isStranded(published, watcher.edition)
      // A map sent early replaces the scheduled one, unless it changed again, so the number of maps stays constant.
      const withMap = sooner || (inTurn && !(watcher.ahead && watcher.edition === edition))
      const its = withMap ? edition : watcher.edition
      const states = statesFor(watcher, published, its)
      if (watcher.reader.take(withMap ? [mapFor(watcher, edition), states] : [states])) {
        watcher.edition = its
        watcher.ahead = sooner || (watcher.ahead && !inTurn)
        watcher.skips = 0
      } else this.#skip(name, watchers, watcher)
    }
  }

  #skip(name: string, slot: Set<Watcher>, watcher: Watcher): void {
    this.#skipped++
    watcher.skips++
    if (watcher.skips < this.#limits.skipsMax) return
    this.#remove(name, slot, watcher)
    watcher.reader.tooSlow(`the map of ${name} was not read for ${watcher.skips} s`)
  }

  /** Re-reads every watched pool. Runs once a second, whether or not anything changed. */
  #refresh(): void {
    for (const [name, published] of this.#pools) {
      const now = this.#options.replica.state.poolMap(name)
      if (now === null) this.#end(name, published)
      else {
        published.now = now
        published.edition = editionOf(now, published.edition, this.#limits)
        published.states = new Map()
        published.stranded = new Map()
      }
    }
    this.#updateGauges()
  }

  #end(name: string, { slots }: Published): void {
    for (const slot of slots) {
      for (const watcher of [...slot]) {
        this.#remove(name, slot, watcher)
        watcher.reader.ended('POOL_NOT_FOUND', `${name} was deleted`)
      }
    }
  }

  #updateGauges(): void {
    const { telemetry } = this.#options
    telemetry.gauge('pool_watches', this.#watches)
    telemetry.gauge('pool_frames_skipped', this.#skipped)
  }
}

/**
 * Whether all workers of an outdated map are gone while the latest map has some. A client with that map cannot route
 * any work until it receives the next one.
 */
function isStranded({ now, edition, stranded }: Published, its: Edition): boolean {
  if (its === edition) return false
  let is = stranded.get(its)
  if (is === undefined) {
    is = !hasAnybody(its, now) && hasAnybody(edition, now)
    stranded.set(its, is)
  }
  return is
}

const mapFor = ({ extended }: Watcher, edition: Edition): Uint8Array =>
  extended ? edition.mapWithHistory : edition.map

/** The states for the `wanted` map, or for the latest map if the pool has been deleted and re-created since. */
function statesFor({ extended }: Watcher, { now, edition, states }: Published, wanted: Edition): Uint8Array {
  const of = wanted.table.epoch === now.epoch ? wanted : edition
  let encoded = states.get(of)
  if (encoded === undefined) {
    encoded = { basic: statesOf(of, now, WORKER.forgotten), extended: statesOf(of, now, REMOVED) }
    states.set(of, encoded)
  }
  return extended ? encoded.extended : encoded.basic
}

export const createPublisher = (options: PublisherOptions): Publisher => new Publisher(options)

/**
 * Constant work: whoever watches a pool is sent its states every second and its map on a fixed cadence, whether or not anything has changed. So
 * a day on which everything fails costs what every other day costs. Whoever has a map in which nobody is left counts as one who has just come.
 *
 * Only the latest counts. A reader that has not taken the last frames gets none, and is given up after a while: nothing is ever queued
 * for it.
 */
import { type ErrorCode, type PoolMap, ProtocolError, REMOVED, WORKER } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../ports/index.js'
import type { Replica } from '../replica/index.js'
import { PUBLISH_LIMITS, type PublishLimits } from './limits.js'
import { type Edition, editionOf, hasAnybody, statesOf } from './published-pool.js'

/** Who watches a pool. */
export interface PoolReader {
  /** Takes these frames together. False, with none taken, where those before have not left yet. */
  take(frames: readonly Uint8Array[]): boolean
  /** It is given up: nothing follows. */
  tooSlow(detail: string): void
  /** The pool is gone: nothing follows. */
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
  /** Limits to use instead, in tests. */
  readonly limits?: Partial<PublishLimits>
}

interface Watcher {
  readonly reader: PoolReader
  /** It gets maps with the pool's history and states with REMOVED. Clients of 0.2.0 can read neither. */
  readonly extended: boolean
  /** Its part of the second, and how many seconds its maps come after those of others. */
  readonly slot: number
  readonly delayS: number
  /** Whose map it has. */
  edition: Edition
  /** It was sent this map ahead of its turn. */
  ahead: boolean
  skips: number
}

interface Published {
  /** As of this second. */
  now: PoolMap
  edition: Edition
  /** Of this second, for each edition that somebody has. */
  states: Map<Edition, { readonly basic: Uint8Array; readonly extended: Uint8Array }>
  /** Of this second: whether nobody of an edition is left. */
  stranded: Map<Edition, boolean>
  /** By their part of the second. */
  readonly slots: readonly Set<Watcher>[]
}

export class Publisher {
  readonly #options: PublisherOptions
  readonly #limits: PublishLimits
  readonly #pools = new Map<string, Published>()
  #stop: (() => void) | null = null
  /** The last part of a second that was served, counted from the clock's beginning. */
  #slot = 0
  #watches = 0
  #skipped = 0

  constructor(options: PublisherOptions) {
    this.#options = options
    this.#limits = { ...PUBLISH_LIMITS, ...options.limits }
  }

  /**
   * The reader is sent the map and the states at once, and then in its turn. `phase` spreads readers: any whole number.
   * Throws ProtocolError POOL_NOT_FOUND, LIMIT_REACHED.
   */
  watch(name: string, phase: number, reader: PoolReader, extended = false): PoolWatch {
    const { slots, watchesMax } = this.#limits
    if (this.#watches >= watchesMax)
      throw new ProtocolError('LIMIT_REACHED', `at most ${watchesMax} watches of pools on a member`)
    const published = this.#pools.get(name) ?? this.#begin(name)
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
    return { epoch: edition.table.epoch, close: () => this.#leave(name, slot, watcher) }
  }

  /** Safe to call twice. Whoever watches is not told: their sessions say goodbye. */
  close(): void {
    this.#stop?.()
    this.#stop = null
    this.#pools.clear()
  }

  #begin(name: string): Published {
    const now = this.#options.replica.state.poolMap(name)
    if (now === null) throw new ProtocolError('POOL_NOT_FOUND', `there is no pool ${name}`)
    const slots = Array.from({ length: this.#limits.slots }, () => new Set<Watcher>())
    const edition = editionOf(now, null, this.#limits)
    const published = { now, edition, states: new Map(), stranded: new Map(), slots }
    this.#pools.set(name, published)
    return published
  }

  #leave(name: string, slot: Set<Watcher>, watcher: Watcher): void {
    if (!slot.delete(watcher)) return
    this.#watches--
    if (this.#pools.get(name)?.slots.every(({ size }) => size === 0)) this.#pools.delete(name)
    if (this.#pools.size > 0) return
    this.#stop?.()
    this.#stop = null
    this.#gauge()
  }

  /** Rests while nobody watches. */
  #start(): void {
    if (this.#stop !== null) return
    this.#slot = this.#now()
    this.#stop = this.#options.clock.every(this.#slotMs, () => this.#tick())
  }

  get #slotMs(): number {
    return this.#limits.statesEveryMs / this.#limits.slots
  }

  #now(): number {
    return Math.floor(this.#options.clock.monotonicMs() / this.#slotMs)
  }

  /** Serves the parts of the second that have passed. After a long stall everybody has one turn, not all that were missed. */
  #tick(): void {
    const now = this.#now()
    const { slots } = this.#limits
    for (let slot = Math.max(this.#slot + 1, now - slots + 1); slot <= now; slot++) {
      if (slot % slots === 0) this.#renew()
      for (const [name, published] of this.#pools) this.#serve(name, published, slot)
    }
    this.#slot = Math.max(this.#slot, now)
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
      // Who had this very map ahead of his turn has had his turn: so he, too, gets as many maps as anybody.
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
    this.#leave(name, slot, watcher)
    watcher.reader.tooSlow(`the map of ${name} was not read for ${watcher.skips} s`)
  }

  /** Once a second, whatever has happened. */
  #renew(): void {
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
    this.#gauge()
  }

  #end(name: string, { slots }: Published): void {
    for (const slot of slots) {
      for (const watcher of [...slot]) {
        this.#leave(name, slot, watcher)
        watcher.reader.ended('POOL_NOT_FOUND', `${name} was deleted`)
      }
    }
  }

  #gauge(): void {
    const { telemetry } = this.#options
    telemetry.gauge('pool_watches', this.#watches)
    telemetry.gauge('pool_frames_skipped', this.#skipped)
  }
}

/**
 * Whether all workers of an earlier edition are gone, while the latest has some: whoever has the earlier one could send nothing anywhere until his next
 * map.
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

/** Nobody else's: a pool that was deleted and made anew has other workers. */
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

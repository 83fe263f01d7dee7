/**
 * The hash table that holds the buckets of one per-key quota, in typed arrays. A bucket is a key's hash and, for each
 * bandwidth, the time at which it will be full again (GCRA, the generic cell rate algorithm of ITU-T I.371). Refilling
 * therefore needs no work, and a full bucket is equivalent to none. A key has one bucket for all plans. It is stored
 * under the plan of its last take, or under a faster plan that was requested since. Usage that this plan has no
 * room for is kept beside the bucket.
 *
 * The table uses open addressing with linear probing. It is split into segments that resize independently, so that
 * growth never causes a long pause. An empty segment takes about 1 KB of heap and a member may have thousands of tables,
 * so a table starts with one segment, and splits a segment only when it is large.
 */
import type { QuotaView } from '@leasehold/protocol'
import type { RateState } from '../../rate-states.js'
import {
  conversionOf,
  convertUsage,
  countsIn,
  type GcraRate,
  type KeptUsage,
  NOTHING_KEPT,
  usageToKeep,
} from './convert-usage.js'
import { migrationsOf, newEpoch, type SpecEpoch } from './spec-epoch.js'

/** The top byte of a key's hash is its slot. A segment holds a range of slots. */
export const SLOTS = 256
/** A segment with this many buckets is split, unless it holds a single slot. */
const SPLIT_BUCKETS = 3_072
const CELLS_MIN = 8

/**
 * Flags of a bucket.
 *
 * - `replicate`: changed since it was last sent to other members.
 * - `persist`: changed since it was last written to disk.
 * - `refunded`: other copies may show it as emptier, so it must be sent and written even if it is full.
 * - `resync`: not yet sent in the current full sync.
 * - `unconfirmed`: not yet mentioned by the full sync that this member is receiving.
 */
export const MARK = { replicate: 1, persist: 2, refunded: 4, resync: 8, unconfirmed: 16 } as const

export class Segment {
  /** The high and low 32 bits of each cell's key hash. Both are 0 in an empty cell. */
  hashes: Uint32Array = new Uint32Array(2 * CELLS_MIN)
  /** For each cell and bandwidth, the monotonic time at which it will be full. */
  fullMs: Float64Array
  marks: Uint8Array = new Uint8Array(CELLS_MIN)
  /** The index of the plan that each bucket is stored under. */
  plans: Uint8Array = new Uint8Array(CELLS_MIN)
  /** Each bucket's kept usage. Null while no bucket has any, which is the usual case. */
  kept: (readonly KeptUsage[])[] | null = null
  /** A superset of the marks that its buckets are to be drained for, so that clean segments can be skipped. */
  marked = 0
  count = 0
  epoch: SpecEpoch

  /** How many slots it holds: a power of two, of which its first slot is a multiple. */
  readonly slots: number

  constructor(epoch: SpecEpoch, slots: number) {
    this.epoch = epoch
    this.slots = slots
    this.fullMs = new Float64Array(CELLS_MIN * epoch.width)
  }

  get cells(): number {
    return this.marks.length
  }

  /** Returns the key's cell. If the key is absent, returns -1 minus the cell that it would be inserted at. */
  find(high: number, low: number): number {
    const { hashes } = this
    const mask = this.marks.length - 1
    for (let cell = low & mask; ; cell = (cell + 1) & mask) {
      const h = hashes[2 * cell]!
      const l = hashes[2 * cell + 1]!
      if (h === high && l === low) return cell
      if (h === 0 && l === 0) return -1 - cell
    }
  }

  /** Inserts a full bucket for a key that has none, and returns its cell. */
  add(high: number, low: number, nowMs: number, plan = 0): number {
    if (4 * (this.count + 1) > 3 * this.cells) this.#resize(2 * this.cells)
    const cell = -1 - this.find(high, low)
    this.hashes[2 * cell] = high
    this.hashes[2 * cell + 1] = low
    const { width } = this.epoch
    for (let at = 0; at < width; at++) this.fullMs[cell * width + at] = nowMs
    this.marks[cell] = 0
    this.plans[cell] = plan
    this.count++
    return cell
  }

  /** Backward-shift deletion: later entries of the probe sequence move up, so no tombstones are needed. */
  remove(cell: number): void {
    const { hashes } = this
    const mask = this.cells - 1
    let hole = cell
    for (let next = (hole + 1) & mask; ; next = (next + 1) & mask) {
      const low = hashes[2 * next + 1]!
      if (hashes[2 * next] === 0 && low === 0) break
      // An entry can move into the hole only if its home cell is not after the hole.
      if (((next - (low & mask)) & mask) < ((next - hole) & mask)) continue
      this.#copy(this, next, hole)
      hole = next
    }
    hashes[2 * hole] = 0
    hashes[2 * hole + 1] = 0
    this.marks[hole] = 0
    this.keep(hole, NOTHING_KEPT)
    this.count--
  }

  /** When all of the bucket's bandwidths will be full. */
  fullAtMs(cell: number): number {
    const { width } = this.epoch
    let last = this.fullMs[cell * width]!
    for (let at = 1; at < width; at++) last = Math.max(last, this.fullMs[cell * width + at]!)
    return last
  }

  /** When the bucket will be equivalent to none: it is full, and its kept usage has refilled too. */
  expiresAtMs(cell: number): number {
    let last = this.fullAtMs(cell)
    if (this.kept !== null) for (const { fullMs } of this.kept[cell]!) last = Math.max(last, fullMs)
    return last
  }

  keptOf(cell: number): readonly KeptUsage[] {
    return this.kept === null ? NOTHING_KEPT : this.kept[cell]!
  }

  /** Replaces the bucket's kept usage. */
  keep(cell: number, kept: readonly KeptUsage[]): void {
    if (this.kept === null && kept.length === 0) return
    this.kept ??= new Array(this.cells).fill(NOTHING_KEPT)
    this.kept[cell] = kept.length === 0 ? NOTHING_KEPT : kept
  }

  /** Releases the kept usage that has refilled. */
  dropRefilled(nowMs: number): void {
    const isUsed = ({ fullMs }: KeptUsage) => fullMs > nowMs
    for (const [cell, kept] of this.kept?.entries() ?? []) if (!kept.every(isUsed)) this.keep(cell, kept.filter(isUsed))
    if (this.kept?.every(({ length }) => length === 0)) this.kept = null
  }

  /** Sets marks on a bucket that has changed, and clears `unconfirmed`. */
  mark(cell: number, marks: number): void {
    this.marks[cell] = (this.marks[cell]! & ~MARK.unconfirmed) | marks
    this.marked |= marks
  }

  /** Converts all buckets to the limits of `epoch`, and marks them to be written to disk again. */
  migrate(epoch: SpecEpoch): void {
    const { width: oldWidth } = this.epoch
    const migrations = migrationsOf(this.epoch, epoch)
    const fullMs = new Float64Array(this.cells * epoch.width)
    for (let cell = 0; cell < this.cells; cell++) {
      if (this.hashes[2 * cell] === 0 && this.hashes[2 * cell + 1] === 0) continue
      const migration = migrations[this.plans[cell]!]!
      const kept = this.keptOf(cell)
      const at = cell * oldWidth
      const target = cell * epoch.width
      convertUsage(migration, this.fullMs, at, kept, fullMs, target, epoch.sinceMs)
      if (migration.keeps || kept.length > 0)
        this.keep(cell, usageToKeep(migration, this.fullMs, at, kept, fullMs, target, epoch.sinceMs))
      this.plans[cell] = migration.plan
      this.marks[cell]! |= MARK.persist
    }
    this.marked |= MARK.persist
    this.fullMs = fullMs
    this.epoch = epoch
  }

  /** The tokens available under `plan`. Does not modify the bucket. */
  availableAt(cell: number, plan: number, nowMs: number): number {
    const { plans, width } = this.epoch
    const rates = plans[plan]!
    if (this.plans[cell] === plan) return availableTokens(rates, this.fullMs, cell * width, nowMs)
    return availableTokens(rates, this.#convert(cell, plan, nowMs), 0, nowMs)
  }

  /** When each bandwidth would be full if the bucket were converted to `plan`. Does not modify the bucket. */
  #convert(cell: number, plan: number, nowMs: number): Float64Array {
    const { plans, width } = this.epoch
    const converted = new Float64Array(plans[plan]!.length)
    const conversion = conversionOf(plans[this.plans[cell]!]!, plans[plan]!)
    convertUsage(conversion, this.fullMs, cell * width, this.keptOf(cell), converted, 0, nowMs)
    return converted
  }

  /** Time until `tokens` are available under `plan`. The bucket refills at the rate of the plan it is stored under. */
  waitMs(cell: number, plan: number, tokens: number, nowMs: number): number {
    const { plans, width } = this.epoch
    const own = plans[this.plans[cell]!]!
    let longest = 1
    const rates = plans[plan]!
    const sources = own === rates ? null : conversionOf(own, rates).sources
    for (let index = 0; index < rates.length; index++) {
      const { tokenMs, burst, earlyMs } = rates[index]!
      const usedMax = burst - tokens + earlyMs / tokenMs
      for (const at of sources?.[index] ?? [index]) {
        longest = Math.max(longest, this.fullMs[cell * width + at]! - nowMs - usedMax * own[at]!.tokenMs)
      }
      if (sources === null) continue
      for (const kept of this.keptOf(cell))
        if (countsIn(kept, rates[index]!, own))
          longest = Math.max(longest, kept.fullMs - nowMs - usedMax * kept.rate.tokenMs)
    }
    return Math.ceil(longest)
  }

  /** When the bucket will be full, including the kept usage that counts under `plan`. */
  fullAtMsUnder(cell: number, plan: number): number {
    let last = this.fullAtMs(cell)
    if (this.kept !== null && this.plans[cell] !== plan)
      for (const index of this.epoch.plans[plan]!.keys()) last = Math.max(last, this.#rateFullAtMs(cell, plan, index))
    return last
  }

  /** When one rate of another plan will be full, if the bucket stays under its own. */
  #rateFullAtMs(cell: number, plan: number, index: number): number {
    const { plans, width } = this.epoch
    const [own, rates] = [plans[this.plans[cell]!]!, plans[plan]!]
    const kept = this.keptOf(cell).filter((one) => countsIn(one, rates[index]!, own))
    const inherited = conversionOf(own, rates).sources[index]!.map((at) => this.fullMs[cell * width + at]!)
    return Math.max(...inherited, ...kept.map(({ fullMs }) => fullMs))
  }

  /** The state of each rate of `plan`, less the tokens that are `owed` to others. Does not modify the bucket. */
  ratesAt(cell: number, plan: number, owed: number, nowMs: number): readonly RateState[] {
    const { plans, width } = this.epoch
    const converted = this.plans[cell] === plan ? null : this.#convert(cell, plan, nowMs)
    return plans[plan]!.map((rate, index) => {
      const fullMs = converted?.[index] ?? this.fullMs[cell * width + index]!
      const resetAtMs = converted === null ? fullMs : this.#rateFullAtMs(cell, plan, index)
      return rateState(rate, wholeTokens(tokensLeft(rate, fullMs - nowMs)) - owed, resetAtMs - nowMs)
    })
  }

  /** Whether `plan` refills faster than the plan that the bucket is stored under. */
  isFaster(cell: number, plan: number): boolean {
    const { tokenMs } = this.epoch
    return tokenMs[plan]! < tokenMs[this.plans[cell]!]!
  }

  /** Converts the bucket to `plan`. */
  switchPlan(cell: number, plan: number, nowMs: number): void {
    if (this.plans[cell] === plan) return
    const { plans, width } = this.epoch
    const fullMs = this.#convert(cell, plan, nowMs)
    const conversion = conversionOf(plans[this.plans[cell]!]!, plans[plan]!)
    this.keep(cell, usageToKeep(conversion, this.fullMs, cell * width, this.keptOf(cell), fullMs, 0, nowMs))
    this.fullMs.fill(0, cell * width, (cell + 1) * width)
    this.fullMs.set(fullMs, cell * width)
    this.mark(cell, MARK.replicate | MARK.persist | MARK.refunded)
    this.plans[cell] = plan
  }

  /** Releases memory if the segment is less than one eighth full. */
  shrink(): void {
    let cells = this.cells
    while (cells > CELLS_MIN && 8 * this.count < cells) cells /= 2
    if (cells < this.cells) this.#resize(cells)
  }

  /** Copies the buckets in the slots [from, to) of a segment that has the same epoch. */
  copyFrom(source: Segment, from: number, to: number): void {
    this.marked |= source.marked
    for (let cell = 0; cell < source.cells; cell++) {
      const high = source.hashes[2 * cell]!
      const low = source.hashes[2 * cell + 1]!
      if ((high !== 0 || low !== 0) && high >>> 24 >= from && high >>> 24 < to)
        this.#copy(source, cell, this.add(high, low, 0))
    }
  }

  #resize(cells: number): void {
    const { hashes, fullMs, marks, plans, kept } = this
    const before = { hashes, fullMs, marks, plans, kept }
    this.kept = null
    this.hashes = new Uint32Array(2 * cells)
    this.fullMs = new Float64Array(cells * this.epoch.width)
    this.marks = new Uint8Array(cells)
    this.plans = new Uint8Array(cells)
    for (let cell = 0; cell < before.marks.length; cell++) {
      const high = before.hashes[2 * cell]!
      const low = before.hashes[2 * cell + 1]!
      if (high !== 0 || low !== 0) this.#copy(before, cell, -1 - this.find(high, low))
    }
  }

  #copy(
    { hashes, fullMs, marks, plans, kept }: Pick<Segment, 'hashes' | 'fullMs' | 'marks' | 'plans' | 'kept'>,
    from: number,
    to: number,
  ): void {
    this.hashes[2 * to] = hashes[2 * from]!
    this.hashes[2 * to + 1] = hashes[2 * from + 1]!
    this.marks[to] = marks[from]!
    this.plans[to] = plans[from]!
    if (kept !== null) this.keep(to, kept[from]!)
    const { width } = this.epoch
    for (let at = 0; at < width; at++) this.fullMs[to * width + at] = fullMs[from * width + at]!
  }
}

/** The whole tokens available in the bucket that starts at `fullMs[base]`. */
function availableTokens(rates: readonly GcraRate[], fullMs: Float64Array, base: number, nowMs: number): number {
  let least = Number.POSITIVE_INFINITY
  for (let at = 0; at < rates.length; at++) {
    const left = tokensLeft(rates[at]!, fullMs[base + at]! - nowMs)
    if (left < least) least = left
  }
  return wholeTokens(least)
}

function tokensLeft({ tokenMs, burst, earlyMs }: GcraRate, fullInMs: number): number {
  const lackingMs = fullInMs - earlyMs
  return lackingMs > 0 ? burst - lackingMs / tokenMs : burst
}

/** The epsilon keeps floating-point error from costing a whole token. */
const wholeTokens = (tokens: number): number => Math.max(0, Math.floor(tokens + 1e-6))

export function rateState({ perMs, burst, windowMs }: GcraRate, remaining: number, fullInMs: number): RateState {
  return { perMs, limit: burst, windowMs, remaining: Math.max(0, remaining), resetMs: Math.ceil(Math.max(0, fullInMs)) }
}

export class GcraTable {
  readonly name: string
  /** By slot. It is empty without a segment, and has one element while a single segment holds all slots. */
  #segments: Segment[] = []
  /** Turns a slot into an index of `#segments`. */
  #mask = 0
  /** Which of its slots stands for a segment in `segmentAt`. It varies, so that work on many small tables is spread. */
  readonly #phase: number
  /** Oldest first; the last one is current. Segments migrate lazily, when they are accessed. */
  #epochs: SpecEpoch[]

  constructor(view: QuotaView, nowMs: number, phase = 0) {
    this.#phase = phase
    this.name = view.name
    this.#epochs = [newEpoch(view, nowMs)]
  }

  get latest(): SpecEpoch {
    return this.#epochs[this.#epochs.length - 1]!
  }

  get version(): number {
    return this.latest.version
  }
  get width(): number {
    return this.latest.width
  }
  /** The index of a plan, or 0 (the default limit) if there is no such plan. */
  planIndex(name: string | undefined): number {
    return name === undefined ? 0 : Math.max(0, this.latest.names.indexOf(name))
  }
  planName(plan: number): string | undefined {
    return plan === 0 ? undefined : this.latest.names[plan]
  }
  get planCount(): number {
    return this.latest.plans.length
  }
  limitOf(plan: number): number {
    return this.latest.limits[plan]!
  }
  get count(): number {
    let count = 0
    for (const segment of new Set(this.#segments)) count += segment.count
    return count
  }

  /** Starts a new epoch after a change of the quota's spec. */
  updateSpec(view: QuotaView, nowMs: number): void {
    this.#epochs.push(newEpoch(view, nowMs))
  }

  /** The segment for a hash, migrated to the current epoch, or undefined if the table has none. */
  segment(high: number): Segment | undefined {
    const segment = this.#segments[(high >>> 24) & this.#mask]
    return segment === undefined ? undefined : this.#migrate(segment)
  }

  /** The segment to add a bucket to. It invalidates the segments and cells that were found before. */
  openSegment(high: number): Segment {
    if (this.#segments.length === 0) this.#segments = [new Segment(this.latest, SLOTS)]
    const segment = this.segment(high)!
    if (segment.count < SPLIT_BUCKETS || segment.slots === 1) return segment
    this.#split(segment, (high >>> 24) & -segment.slots)
    return this.segment(high)!
  }

  /** Returns each segment for exactly one of its slots, migrated to the current epoch. */
  segmentAt(slot: number): Segment | undefined {
    const segment = this.#segments[slot & this.#mask]
    return segment !== undefined && ((slot ^ this.#phase) & (segment.slots - 1)) === 0
      ? this.#migrate(segment)
      : undefined
  }

  /** The non-empty segments that `segmentAt` returns for the slots [from, to). */
  *segments(from = 0, to = SLOTS): Generator<Segment, void> {
    for (let slot = from; slot < to; slot++) {
      const segment = this.segmentAt(slot)
      if (segment !== undefined && segment.count > 0) yield segment
    }
  }

  #split(segment: Segment, firstSlot: number): void {
    if (this.#mask === 0) this.#segments = new Array<Segment>(SLOTS)
    this.#mask = SLOTS - 1
    const slots = segment.slots / 2
    for (const from of [firstSlot, firstSlot + slots]) {
      const half = new Segment(segment.epoch, slots)
      half.copyFrom(segment, from, from + slots)
      this.#segments.fill(half, from, from + slots)
    }
  }

  #migrate(segment: Segment): Segment {
    if (segment.epoch !== this.latest) {
      for (const epoch of this.#epochs.slice(1 + this.#epochs.indexOf(segment.epoch))) segment.migrate(epoch)
    }
    return segment
  }

  /**
   * Merges the segments of a table that has become small, and drops the epochs that no segment still has to migrate
   * through. Called after each complete sweep.
   */
  compact(): void {
    const { count } = this
    if (count === 0 || (this.#mask !== 0 && count < SPLIT_BUCKETS / 2)) {
      const merged = count === 0 ? [] : [new Segment(this.latest, SLOTS)]
      for (const segment of this.segments()) merged[0]!.copyFrom(segment, 0, SLOTS)
      this.#segments = merged
      this.#mask = 0
    }
    const first = Math.min(this.#epochs.length - 1, ...this.#segments.map(({ epoch }) => this.#epochs.indexOf(epoch)))
    if (first > 0) this.#epochs = this.#epochs.slice(first)
  }
}

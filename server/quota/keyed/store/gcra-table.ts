/**
 * The hash table that holds the buckets of one per-key quota, in typed arrays. A bucket is a key's hash and, for each
 * bandwidth, the time at which it will be full again (GCRA, the generic cell rate algorithm of ITU-T I.371). Refilling
 * therefore needs no work, and a full bucket is equivalent to none. A key has one bucket for all plans. It is stored
 * under the plan of its last take, or under a faster plan that was requested since.
 *
 * The table uses open addressing with linear probing. It is split into segments that resize independently, so that
 * growth never causes a long pause.
 */
import type { Bandwidth, QuotaView } from '@leasehold/protocol'
import { conversionOf, convertUsage, type GcraRate } from './convert-usage.js'

/** The limits of one version of the quota's spec, under which a segment's times are interpreted. */
interface SpecEpoch {
  readonly version: number
  /** Plan names by index. Index 0, named '', is the quota's default limit. */
  readonly names: readonly string[]
  readonly plans: readonly (readonly GcraRate[])[]
  /** The largest cost that can be taken at once, per plan. */
  readonly limits: readonly number[]
  /** The emission interval of the slowest bandwidth, per plan. */
  readonly tokenMs: readonly number[]
  /** The largest number of bandwidths in any plan. */
  readonly width: number
  /** When this version took effect on this member. */
  readonly sinceMs: number
}

export const SEGMENTS = 256
const CELLS_MIN = 8
/** The jitter tolerance is this fraction of the emission interval, up to `EARLY_MS_MAX`. */
const EARLY_RATIO = 0.05
const EARLY_MS_MAX = 1_000

function toGcraRate({ tokens, perMs, burst }: Bandwidth): GcraRate {
  const tokenMs = perMs / tokens
  return { perMs, tokenMs, burst, earlyMs: Math.min(EARLY_RATIO * tokenMs, EARLY_MS_MAX) }
}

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
  hashes = new Uint32Array(2 * CELLS_MIN)
  /** For each cell and bandwidth, the monotonic time at which it will be full. */
  fullMs: Float64Array
  marks = new Uint8Array(CELLS_MIN)
  /** The index of the plan that each bucket is stored under. */
  plans = new Uint8Array(CELLS_MIN)
  /** A superset of the marks that its buckets are to be drained for, so that clean segments can be skipped. */
  marked = 0
  count = 0
  epoch: SpecEpoch

  constructor(epoch: SpecEpoch) {
    this.epoch = epoch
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
    this.count--
  }

  /** When all of the bucket's bandwidths will be full. */
  fullAtMs(cell: number): number {
    const { width } = this.epoch
    let last = this.fullMs[cell * width]!
    for (let at = 1; at < width; at++) last = Math.max(last, this.fullMs[cell * width + at]!)
    return last
  }

  /** Sets marks on a bucket that has changed, and clears `unconfirmed`. */
  mark(cell: number, marks: number): void {
    this.marks[cell] = (this.marks[cell]! & ~MARK.unconfirmed) | marks
    this.marked |= marks
  }

  /** Converts all buckets to the limits of `epoch`, and marks them to be written to disk again. */
  migrate(epoch: SpecEpoch): void {
    const { names, plans, width: oldWidth } = this.epoch
    const to = names.map((name) => Math.max(0, epoch.names.indexOf(name)))
    const conversions = plans.map((before, plan) => conversionOf(before, epoch.plans[to[plan]!]!))
    const fullMs = new Float64Array(this.cells * epoch.width)
    for (let cell = 0; cell < this.cells; cell++) {
      if (this.hashes[2 * cell] === 0 && this.hashes[2 * cell + 1] === 0) continue
      const plan = this.plans[cell]!
      convertUsage(conversions[plan]!, this.fullMs, cell * oldWidth, fullMs, cell * epoch.width, epoch.sinceMs)
      this.plans[cell] = to[plan]!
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
    convertUsage(conversionOf(plans[this.plans[cell]!]!, plans[plan]!), this.fullMs, cell * width, converted, 0, nowMs)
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
    }
    return Math.ceil(longest)
  }

  /** Whether `plan` refills faster than the plan that the bucket is stored under. */
  isFaster(cell: number, plan: number): boolean {
    const { tokenMs } = this.epoch
    return tokenMs[plan]! < tokenMs[this.plans[cell]!]!
  }

  /** Converts the bucket to `plan`. */
  switchPlan(cell: number, plan: number, nowMs: number): void {
    if (this.plans[cell] === plan) return
    const { width } = this.epoch
    const fullMs = this.#convert(cell, plan, nowMs)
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

  #resize(cells: number): void {
    const { hashes, fullMs, marks, plans } = this
    const before = { hashes, fullMs, marks, plans }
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
    { hashes, fullMs, marks, plans }: Pick<Segment, 'hashes' | 'fullMs' | 'marks' | 'plans'>,
    from: number,
    to: number,
  ): void {
    this.hashes[2 * to] = hashes[2 * from]!
    this.hashes[2 * to + 1] = hashes[2 * from + 1]!
    this.marks[to] = marks[from]!
    this.plans[to] = plans[from]!
    const { width } = this.epoch
    for (let at = 0; at < width; at++) this.fullMs[to * width + at] = fullMs[from * width + at]!
  }
}

/** The whole tokens available in the bucket that starts at `fullMs[base]`. */
function availableTokens(rates: readonly GcraRate[], fullMs: Float64Array, base: number, nowMs: number): number {
  let least = Number.POSITIVE_INFINITY
  for (let at = 0; at < rates.length; at++) {
    const { tokenMs, burst, earlyMs } = rates[at]!
    const lackingMs = fullMs[base + at]! - nowMs - earlyMs
    const left = lackingMs > 0 ? burst - lackingMs / tokenMs : burst
    if (left < least) least = left
  }
  // The epsilon keeps floating-point error from costing a whole token.
  return Math.max(0, Math.floor(least + 1e-6))
}

export class GcraTable {
  readonly name: string
  readonly #segments = new Array<Segment | undefined>(SEGMENTS)
  /** Oldest first; the last one is current. Segments migrate lazily, when they are accessed. */
  #epochs: SpecEpoch[]

  constructor(view: QuotaView, nowMs: number) {
    this.name = view.name
    this.#epochs = [newEpoch(view, nowMs)]
  }

  get #latest(): SpecEpoch {
    return this.#epochs[this.#epochs.length - 1]!
  }

  get version(): number {
    return this.#latest.version
  }
  get width(): number {
    return this.#latest.width
  }
  /** The index of a plan, or 0 (the default limit) if there is no such plan. */
  planIndex(name: string | undefined): number {
    return name === undefined ? 0 : Math.max(0, this.#latest.names.indexOf(name))
  }
  planName(plan: number): string | undefined {
    return plan === 0 ? undefined : this.#latest.names[plan]
  }
  get planCount(): number {
    return this.#latest.plans.length
  }
  limitOf(plan: number): number {
    return this.#latest.limits[plan]!
  }
  get count(): number {
    let count = 0
    for (const segment of this.#segments) count += segment?.count ?? 0
    return count
  }

  /** Starts a new epoch after a change of the quota's spec. */
  updateSpec(view: QuotaView, nowMs: number): void {
    this.#epochs.push(newEpoch(view, nowMs))
  }

  /** The segment for a hash, migrated to the current epoch, or undefined if it was never created. */
  segment(high: number): Segment | undefined {
    const segment = this.#segments[high >>> 24]
    return segment === undefined ? undefined : this.#migrate(segment)
  }

  openSegment(high: number): Segment {
    const segment = this.segment(high) ?? new Segment(this.#latest)
    this.#segments[high >>> 24] = segment
    return segment
  }

  /** The non-empty segments with an index in [from, to), migrated to the current epoch. */
  *segments(from = 0, to = SEGMENTS): Generator<Segment, void> {
    for (let at = from; at < to; at++) {
      const segment = this.#segments[at]
      if (segment !== undefined && segment.count > 0) yield this.#migrate(segment)
    }
  }

  #migrate(segment: Segment): Segment {
    if (segment.epoch !== this.#latest) {
      for (const epoch of this.#epochs.slice(1 + this.#epochs.indexOf(segment.epoch))) segment.migrate(epoch)
    }
    return segment
  }

  /** Drops the epochs that no segment still has to migrate through. Called after each complete sweep. */
  dropOldEpochs(): void {
    const first = Math.min(
      this.#epochs.length - 1,
      ...this.#segments.flatMap((segment) => (segment === undefined ? [] : [this.#epochs.indexOf(segment.epoch)])),
    )
    if (first > 0) this.#epochs = this.#epochs.slice(first)
  }
}

function newEpoch({ version, spec }: QuotaView, sinceMs: number): SpecEpoch {
  const plans = [spec, ...Object.values(spec.plans)].map(({ bandwidths }) => bandwidths.map(toGcraRate))
  const width = Math.max(...plans.map(({ length }) => length))
  const limits = plans.map((rates) => Math.min(...rates.map(({ burst }) => burst)))
  const tokenMs = plans.map((rates) => Math.max(...rates.map((rate) => rate.tokenMs)))
  return { version, names: ['', ...Object.keys(spec.plans)], plans, limits, tokenMs, width, sinceMs }
}

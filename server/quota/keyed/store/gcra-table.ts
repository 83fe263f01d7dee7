/**
 * The buckets of one quota's keys, in typed arrays: a key costs its hash and, for each bandwidth, the moment at which its bucket will be full again (the
 * generic cell rate algorithm, ITU-T I.371). Refilling is the passing of time. A full bucket is as good as none, and goes. A key has one bucket, whatever its
 * plan: it is meant by the plan under which something was taken last, or by a faster one that was asked for since.
 *
 * Open addressing with linear probing, in many small segments: each grows by itself, so that no growth is a pause.
 */
import type { Bandwidth, QuotaView } from '@leasehold/protocol'
import { carried, convertUsage, type Pace, wayOf } from './convert-usage.js'

/** Under which specification moments are meant, and since when. */
interface Era {
  readonly version: number
  /** Of each plan; '' is first, for those who name none. */
  readonly names: readonly string[]
  readonly plans: readonly (readonly Pace[])[]
  /** The most that can be taken at once under each. */
  readonly limits: readonly number[]
  /** Of the slowest bandwidth of each. */
  readonly tokenMs: readonly number[]
  /** Bandwidths of the plan that has most. */
  readonly width: number
  readonly sinceMs: number
}

const SEGMENTS = 256
const SLOTS_MIN = 8
/** Of a token's time, and at most. */
const EARLY_SHARE = 0.05
const EARLY_MS_MAX = 1_000

export function paceOf(bandwidth: Bandwidth): Pace {
  const { tokens, perMs, burst } = bandwidth
  const tokenMs = perMs / tokens
  return {
    perMs,
    tokenMs,
    burst,
    earlyMs: Math.min(EARLY_SHARE * tokenMs, EARLY_MS_MAX),
  }
}

/**
 * Who has yet to be told of a bucket that was changed. `anew`: members, too, of whom one may have heard nothing of it so far. `reset`: they know an
 * emptier one, so it is told even where it is full. `doubted`: whoever tells everything has not spoken of it yet.
 */
export const MARK = { members: 1, disk: 2, reset: 4, anew: 8, doubted: 16 } as const

export class Segment {
  /** High and low of each slot; both 0: it is empty. */
  hashes = new Uint32Array(2 * SLOTS_MIN)
  fullMs: Float64Array
  marks = new Uint8Array(SLOTS_MIN)
  /** By which plan each is meant. */
  plans = new Uint8Array(SLOTS_MIN)
  /** Any of its buckets has such a mark. */
  marked = 0
  count = 0
  era: Era

  constructor(era: Era) {
    this.era = era
    this.fullMs = new Float64Array(SLOTS_MIN * era.width)
  }

  get slots(): number {
    return this.marks.length
  }

  /** The key's slot; where it has none, the one that it would take, less 1, negative. */
  find(high: number, low: number): number {
    const { hashes } = this
    const mask = this.marks.length - 1
    for (let slot = low & mask; ; slot = (slot + 1) & mask) {
      const h = hashes[2 * slot]!
      const l = hashes[2 * slot + 1]!
      if (h === high && l === low) return slot
      if (h === 0 && l === 0) return -1 - slot
    }
  }

  /** A full bucket in a slot of its own. The key has none yet. */
  add(high: number, low: number, nowMs: number, plan = 0): number {
    if (4 * (this.count + 1) > 3 * this.slots) this.#resize(2 * this.slots)
    const slot = -1 - this.find(high, low)
    this.hashes[2 * slot] = high
    this.hashes[2 * slot + 1] = low
    const { width } = this.era
    for (let at = 0; at < width; at++) this.fullMs[slot * width + at] = nowMs
    this.marks[slot] = 0
    this.plans[slot] = plan
    this.count++
    return slot
  }

  /** Those behind it move up, so that they are found. */
  remove(slot: number): void {
    const { hashes } = this
    const mask = this.slots - 1
    let hole = slot
    for (let next = (hole + 1) & mask; ; next = (next + 1) & mask) {
      const low = hashes[2 * next + 1]!
      if (hashes[2 * next] === 0 && low === 0) break
      // It may stand in the hole unless its own place lies behind that.
      if (((next - (low & mask)) & mask) < ((next - hole) & mask)) continue
      this.#copy(this, next, hole)
      hole = next
    }
    hashes[2 * hole] = 0
    hashes[2 * hole + 1] = 0
    this.marks[hole] = 0
    this.count--
  }

  /** When the last of its bandwidths is full. */
  lastMs(slot: number): number {
    const { width } = this.era
    let last = this.fullMs[slot * width]!
    for (let at = 1; at < width; at++) last = Math.max(last, this.fullMs[slot * width + at]!)
    return last
  }

  /** It was changed, and is in doubt no more. */
  mark(slot: number, marks: number): void {
    this.marks[slot] = (this.marks[slot]! & ~MARK.doubted) | marks
    this.marked |= marks
  }

  /** Moments are meant by this era from now on. What is on disk is meant by the old one, and is written anew. */
  enter(era: Era): void {
    const { names, plans, width: was } = this.era
    const to = names.map((name) => Math.max(0, era.names.indexOf(name)))
    const ways = plans.map((before, plan) => wayOf(before, era.plans[to[plan]!]!))
    const fullMs = new Float64Array(this.slots * era.width)
    for (let slot = 0; slot < this.slots; slot++) {
      if (this.hashes[2 * slot] === 0 && this.hashes[2 * slot + 1] === 0) continue
      const plan = this.plans[slot]!
      convertUsage(ways[plan]!, this.fullMs, slot * was, fullMs, slot * era.width, era.sinceMs)
      this.plans[slot] = to[plan]!
      this.marks[slot]! |= MARK.disk
    }
    this.marked |= MARK.disk
    this.fullMs = fullMs
    this.era = era
  }

  /** Tokens that are there under this plan. Changes nothing. */
  availableAt(slot: number, plan: number, nowMs: number): number {
    const { plans, width } = this.era
    const paces = plans[plan]!
    if (this.plans[slot] === plan) return availableOf(paces, this.fullMs, slot * width, nowMs)
    return availableOf(paces, this.#under(slot, plan, nowMs), 0, nowMs)
  }

  /** When each bandwidth of this plan would be full. Changes nothing. */
  #under(slot: number, plan: number, nowMs: number): Float64Array {
    const { plans, width } = this.era
    const own = this.fullMs.subarray(slot * width, (slot + 1) * width)
    return carried(plans[this.plans[slot]!]!, own, plans[plan]!, nowMs)
  }

  /** Until so many tokens are there under this plan. The bucket fills as the plan has it by which it is meant. */
  waitMs(slot: number, plan: number, tokens: number, nowMs: number): number {
    const { plans, width } = this.era
    const own = plans[this.plans[slot]!]!
    let longest = 1
    const paces = plans[plan]!
    const sources = own === paces ? null : wayOf(own, paces).sources
    for (let place = 0; place < paces.length; place++) {
      const { tokenMs, burst, earlyMs } = paces[place]!
      const takenMost = burst - tokens + earlyMs / tokenMs
      for (const at of sources?.[place] ?? [place]) {
        longest = Math.max(longest, this.fullMs[slot * width + at]! - nowMs - takenMost * own[at]!.tokenMs)
      }
    }
    return Math.ceil(longest)
  }

  /** Tokens flow in faster under this plan than under the one by which it is meant. */
  isFaster(slot: number, plan: number): boolean {
    const { tokenMs } = this.era
    return tokenMs[plan]! < tokenMs[this.plans[slot]!]!
  }

  /** It is meant by this plan from now on. */
  turn(slot: number, plan: number, nowMs: number): void {
    if (this.plans[slot] === plan) return
    const { width } = this.era
    const fullMs = this.#under(slot, plan, nowMs)
    this.fullMs.fill(0, slot * width, (slot + 1) * width)
    this.fullMs.set(fullMs, slot * width)
    this.mark(slot, MARK.members | MARK.disk | MARK.reset)
    this.plans[slot] = plan
  }

  /** Back to a size that fits, after many have gone. */
  tighten(): void {
    let slots = this.slots
    while (slots > SLOTS_MIN && 8 * this.count < slots) slots /= 2
    if (slots < this.slots) this.#resize(slots)
  }

  #resize(slots: number): void {
    const { hashes, fullMs, marks, plans } = this
    const before = { hashes, fullMs, marks, plans }
    this.hashes = new Uint32Array(2 * slots)
    this.fullMs = new Float64Array(slots * this.era.width)
    this.marks = new Uint8Array(slots)
    this.plans = new Uint8Array(slots)
    for (let slot = 0; slot < before.marks.length; slot++) {
      const high = before.hashes[2 * slot]!
      const low = before.hashes[2 * slot + 1]!
      if (high !== 0 || low !== 0) this.#copy(before, slot, -1 - this.find(high, low))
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
    const { width } = this.era
    for (let at = 0; at < width; at++) this.fullMs[to * width + at] = fullMs[from * width + at]!
  }
}

/** `fullMs`: from `base` on, when each bandwidth is full. */
function availableOf(paces: readonly Pace[], fullMs: Float64Array, base: number, nowMs: number): number {
  let least = Number.POSITIVE_INFINITY
  for (let at = 0; at < paces.length; at++) {
    const { tokenMs, burst, earlyMs } = paces[at]!
    const lackingMs = fullMs[base + at]! - nowMs - earlyMs
    const left = lackingMs > 0 ? burst - lackingMs / tokenMs : burst
    if (left < least) least = left
  }
  // What rounding took off a whole token is not missing.
  return Math.max(0, Math.floor(least + 1e-6))
}

export class KeyTable {
  readonly name: string
  readonly #segments = new Array<Segment | undefined>(SEGMENTS)
  /** The last one is that of now; segments follow when they are looked at. */
  #eras: Era[]

  constructor(view: QuotaView, nowMs: number) {
    this.name = view.name
    this.#eras = [eraOf(view, nowMs)]
  }

  get #now(): Era {
    return this.#eras[this.#eras.length - 1]!
  }

  get version(): number {
    return this.#now.version
  }
  get width(): number {
    return this.#now.width
  }
  /** That of nobody where there is none of that name any more. */
  planOf(name: string | undefined): number {
    return name === undefined ? 0 : Math.max(0, this.#now.names.indexOf(name))
  }
  nameOf(plan: number): string | undefined {
    return plan === 0 ? undefined : this.#now.names[plan]
  }
  get plans(): number {
    return this.#now.plans.length
  }
  limitOf(plan: number): number {
    return this.#now.limits[plan]!
  }
  get count(): number {
    let count = 0
    for (const segment of this.#segments) count += segment?.count ?? 0
    return count
  }

  /** The specification has changed. */
  enter(view: QuotaView, nowMs: number): void {
    this.#eras.push(eraOf(view, nowMs))
  }

  /** Where keys with this hash stand, as of now; undefined: none ever did. */
  segment(high: number): Segment | undefined {
    const segment = this.#segments[high >>> 24]
    return segment === undefined ? undefined : this.#current(segment)
  }

  opened(high: number): Segment {
    const segment = this.segment(high) ?? new Segment(this.#now)
    this.#segments[high >>> 24] = segment
    return segment
  }

  /** Of the whole table, from segment `from` on. */
  *segments(from = 0, to = SEGMENTS): Generator<Segment, void> {
    for (let at = from; at < to; at++) {
      const segment = this.#segments[at]
      if (segment !== undefined && segment.count > 0) yield this.#current(segment)
    }
  }

  #current(segment: Segment): Segment {
    if (segment.era !== this.#now) {
      for (const era of this.#eras.slice(1 + this.#eras.indexOf(segment.era))) segment.enter(era)
    }
    return segment
  }

  /** Forgets eras that no segment is in any more. To be called once all of them were looked at. */
  settle(): void {
    const first = Math.min(
      this.#eras.length - 1,
      ...this.#segments.flatMap((segment) => (segment === undefined ? [] : [this.#eras.indexOf(segment.era)])),
    )
    if (first > 0) this.#eras = this.#eras.slice(first)
  }
}

function eraOf({ version, spec }: QuotaView, sinceMs: number): Era {
  const plans = [spec, ...Object.values(spec.plans)].map(({ bandwidths }) => bandwidths.map(paceOf))
  const width = Math.max(...plans.map(({ length }) => length))
  const limits = plans.map((paces) => Math.min(...paces.map(({ burst }) => burst)))
  const tokenMs = plans.map((paces) => Math.max(...paces.map((pace) => pace.tokenMs)))
  return { version, names: ['', ...Object.keys(spec.plans)], plans, limits, tokenMs, width, sinceMs }
}

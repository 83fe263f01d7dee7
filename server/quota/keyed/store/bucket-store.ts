/**
 * The token buckets of all active keys, over all per-key quotas. The leader's store is authoritative; followers hold
 * copies. When the store is at capacity, a nearly full bucket is evicted. That forgets the least usage, and it means
 * that a flood of new keys mostly evicts its own.
 */
import type { KeyChange, QuotaView } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../../limits.js'
import { AdjustmentDedup } from '../adjustment-dedup.js'
import { KeyTable, MARK, type Segment } from './gcra-table.js'
import { SipHash } from './siphash.js'

/** A request for tokens from one key's bucket. */
export interface KeyAsk {
  /** The smallest grant that is useful. */
  readonly least: number
  readonly wanted: number
  /** Unused tokens from earlier grants, which are refunded first. */
  readonly back: number
  /** The plan to apply. Defaults to the quota's own limit. */
  readonly plan?: string | undefined
}

/** The result of a KeyRequest. */
export interface KeyShare {
  granted: number
  /** Time until `least` tokens are available. 0 if all wanted tokens were granted and `least` were available. */
  retryAfterMs: number
  remaining: number
  /** Time until all bandwidths are full again. */
  fullMs: number
  /** The largest cost that can be taken at once. */
  limit: number
}

/** Serialized buckets of one quota, as they are replicated and persisted. */
export interface KeyRows {
  readonly quota: string
  /** The version of the quota's spec that the rows were measured under. */
  readonly version: number
  /** Rows of 9 + 8 × width bytes, big-endian: key hash (8), plan index (1), and tokens used per bandwidth (float64). */
  readonly rows: Uint8Array
  readonly width: number
}

/** A bucket's debt is capped at 34 years of refill. */
const OWED_MS_MAX = 2 ** 40
/** How many buckets are sampled to choose one for eviction. */
const WAY_TRIES = 16
/** Segments per table that one sweep visits, so that eight sweeps cover a table. */
const SWEPT = 32
const SEGMENTS = 256

export class KeyBuckets {
  readonly #keysMax: number
  readonly #tables = new Map<string, KeyTable>()
  #hash: SipHash
  #sweepCursor = 0
  /** The segment index at which the next `drainRows` starts. */
  #drainCursor = 0
  #random = 1
  /** IDs of executed adjustments, hashed with the same secret as the keys. */
  readonly settled = new AdjustmentDedup()
  /** Number of buckets, over all quotas. */
  count = 0
  /** Number of buckets that have been evicted before they were full. */
  evicted = 0
  /** How recent this copy is; see LeaderCatchUp. */
  edition = 0

  constructor(keysMax: number, secret: Uint8Array) {
    this.#keysMax = keysMax
    this.#hash = new SipHash(secret)
  }

  /** Whether the store has nothing that a new leader would need. */
  get empty(): boolean {
    return this.count + this.settled.count === 0
  }

  get secret(): Uint8Array {
    return this.#hash.secret
  }

  /** Switches to another hash secret. Entries hashed with the old one can no longer be found, so they are dropped. */
  adopt(secret: Uint8Array): void {
    if (secret.every((byte, at) => byte === this.secret[at])) return
    this.#hash = new SipHash(secret)
    this.#tables.clear()
    this.settled.clear()
    this.count = 0
  }

  /** Refunds the returned tokens, then grants as many of the wanted ones as are available, or none if below `least`. */
  ask(view: QuotaView, key: string, { least, wanted, back, plan: name }: KeyAsk, nowMs: number): KeyShare {
    const table = this.#table(view, nowMs)
    const { high, low } = this.#hash.of(key)
    let segment = table.segment(high)
    let slot = segment === undefined ? -1 : segment.find(high, low)
    if (back > 0 && slot >= 0) charge(segment!, slot, -back, nowMs)
    const plan = table.planOf(name)
    const limit = table.limitOf(plan)
    // Switch even if the take is rejected, so that an upgraded key does not wait at its old rate.
    if (slot >= 0 && wanted > 0 && segment!.isFaster(slot, plan)) segment!.turn(slot, plan, nowMs)
    const available = slot < 0 ? limit : segment!.availableAt(slot, plan, nowMs)
    const granted = wanted <= available ? wanted : available >= least ? available : 0
    if (granted > 0) {
      if (slot < 0) {
        if (this.count >= this.#keysMax) this.#evict(table, high, nowMs)
        segment = table.opened(high)
        slot = segment.add(high, low, nowMs, plan)
        this.count++
      } else segment!.turn(slot, plan, nowMs)
      charge(segment!, slot, granted, nowMs)
    }
    // A peek wants no tokens, but still learns when `least` will be available.
    const lacks = granted < wanted || available < least
    let retryAfterMs = lacks ? 1 : 0
    let fullMs = 0
    if (slot >= 0) {
      if (lacks) retryAfterMs = segment!.waitMs(slot, plan, least, nowMs)
      fullMs = Math.ceil(Math.max(0, segment!.lastMs(slot) - nowMs))
    }
    return { granted, retryAfterMs, remaining: available - granted, fullMs, limit }
  }

  /** Reads a key's bucket under the plan that it is stored with. */
  left(view: QuotaView, key: string, nowMs: number): KeyShare {
    const table = this.#table(view, nowMs)
    const { high, low } = this.#hash.of(key)
    const segment = table.segment(high)
    const slot = segment?.find(high, low) ?? -1
    const plan = slot < 0 ? undefined : table.nameOf(segment!.plans[slot]!)
    return this.ask(view, key, { least: 0, wanted: 0, back: 0, plan }, nowMs)
  }

  /** Executes an adjustment once per request token. Returns true if it was a duplicate. */
  change(view: QuotaView, { key, tokens, request }: KeyChange, nowMs: number): boolean {
    const { high, low } = this.#hash.of(`${view.name}\n${key}\n${request}`)
    if (this.settled.add(high * 2 ** 21 + (low >>> 11), nowMs)) return true
    if (tokens === null) this.reset(view, key, nowMs)
    else this.settle(view, key, tokens, nowMs)
    return false
  }

  /** Charges tokens unconditionally, which may put the bucket into debt. A negative number is a refund. */
  settle(view: QuotaView, key: string, tokens: number, nowMs: number): void {
    const table = this.#table(view, nowMs)
    const { high, low } = this.#hash.of(key)
    let segment = table.segment(high)
    let slot = segment?.find(high, low) ?? -1
    if (slot < 0) {
      if (tokens <= 0) return
      if (this.count >= this.#keysMax) this.#evict(table, high, nowMs)
      segment = table.opened(high)
      slot = segment.add(high, low, nowMs)
      this.count++
    }
    charge(segment!, slot, tokens, nowMs)
  }

  /** Fills the key's bucket. */
  reset(view: QuotaView, key: string, nowMs: number): void {
    this.settle(view, key, Number.NEGATIVE_INFINITY, nowMs)
  }

  /** Drops the tables of quotas that were deleted or are no longer per-key quotas. */
  keep(isKeyed: (quota: string) => boolean): void {
    for (const [name, table] of this.#tables) {
      if (isKeyed(name)) continue
      this.count -= table.count
      this.#tables.delete(name)
    }
  }

  /** Makes changed limits take effect now, also for quotas that receive no requests. */
  follow(viewOf: (quota: string) => QuotaView, nowMs: number): void {
    for (const name of this.#tables.keys()) this.#table(viewOf(name), nowMs)
  }

  /** Removes the full buckets in the next few segments, except those whose state still has to be sent or saved. */
  sweep(nowMs: number): void {
    this.settled.sweep(nowMs)
    for (const table of this.#tables.values()) {
      for (const segment of table.segments(this.#sweepCursor, this.#sweepCursor + SWEPT)) {
        for (let slot = segment.slots - 1; slot >= 0; slot--) {
          // A removal may shift another bucket into this slot.
          while (
            isTaken(segment, slot) &&
            (segment.marks[slot]! & (MARK.members | MARK.reset)) === 0 &&
            segment.lastMs(slot) <= nowMs
          ) {
            segment.remove(slot)
            this.count--
          }
        }
        segment.tighten()
      }
    }
    this.#sweepCursor = (this.#sweepCursor + SWEPT) % SEGMENTS
    if (this.#sweepCursor === 0) for (const table of this.#tables.values()) table.settle()
  }

  /**
   * Serializes the buckets that have `mark`, and clears it. Stops after the segment in which `rowsMax` is reached, and
   * resumes there at the next call, so no bucket is starved. Omits buckets that will be full within `skipWithinMs`,
   * unless they were refunded.
   */
  changes(mark: number, rowsMax: number, soonMs: number, nowMs: number): readonly KeyRows[] {
    const parts = new Map<KeyTable, Uint8Array[]>()
    let left = rowsMax
    for (let step = 0; step < SEGMENTS && left > 0; step++) {
      for (const table of this.#tables.values()) {
        const segment = table.segment(this.#drainCursor << 24)
        if (segment === undefined || (segment.marked & mark) === 0) continue
        const rows = rowsOf(segment, mark, soonMs, nowMs)
        if (rows.length === 0) continue
        left -= rows.length / rowBytes(table.width)
        parts.set(table, [...(parts.get(table) ?? []), rows])
      }
      this.#drainCursor = (this.#drainCursor + 1) % SEGMENTS
    }
    return [...parts].map(([{ name, version, width }, rows]) => ({ quota: name, version, width, rows: joined(rows) }))
  }

  /** Sets `mark` on every bucket, for a full sync or a full snapshot. */
  remark(mark: number): void {
    this.#forEach((segment, slot) => {
      segment.marked |= mark
      segment.marks[slot]! |= mark
    })
  }

  /** Called when a full sync starts. Exempts buckets with unreplicated local changes, which the sender cannot know. */
  doubt(): void {
    this.#forEach(({ marks }, slot) => {
      if ((marks[slot]! & MARK.members) === 0) marks[slot]! |= MARK.doubted
    })
  }

  /** Called when a full sync is complete. Fills the buckets that it did not mention. */
  fillDoubted(nowMs: number): void {
    this.#forEach((segment, slot) => {
      if ((segment.marks[slot]! & MARK.doubted) === 0 || segment.lastMs(slot) <= nowMs) return
      const { width } = segment.era
      segment.fullMs.fill(nowMs, slot * width, (slot + 1) * width)
      segment.mark(slot, MARK.disk | MARK.reset)
    })
  }

  #forEach(visit: (segment: Segment, slot: number) => void): void {
    for (const table of this.#tables.values())
      for (const segment of table.segments())
        for (let slot = 0; slot < segment.slots; slot++) if (isTaken(segment, slot)) visit(segment, slot)
  }

  /**
   * Applies rows from another member or from disk, which were serialized `passedMs` ago. A row replaces the local
   * bucket, unless that has unreplicated changes and is emptier.
   *
   * Rows from another version of the spec are matched to bandwidths by position if the widths are equal. Otherwise the
   * largest usage applies to every bandwidth. Usage under an older version is capped at the current burst.
   */
  take({ version, rows, width: told }: KeyRows, view: QuotaView, passedMs: number, nowMs: number): void {
    if (isOfDeleted(version, view)) return
    const table = this.#table(view, nowMs)
    const { width } = table
    const [isSame, isOver] = [told === width, version < view.version]
    const data = new DataView(rows.buffer, rows.byteOffset, rows.length)
    const [taken, fullMs] = [new Float64Array(told), new Float64Array(width)]
    for (let at = 0; at < rows.length; at += rowBytes(told)) {
      const [high, low] = [data.getUint32(at), data.getUint32(at + 4)]
      const segment = table.opened(high)
      let slot = segment.find(high, low)
      if (slot < 0) {
        if (this.count >= this.#keysMax) this.#evict(table, high, nowMs)
        slot = segment.add(high, low, nowMs)
        this.count++
      }
      const plan = Math.min(data.getUint8(at + 8), table.plans - 1)
      for (let place = 0; place < told; place++) taken[place] = data.getFloat64(at + 9 + 8 * place)
      let lastMs = nowMs
      fullMs.fill(0)
      for (const [place, { tokenMs, burst }] of segment.era.plans[plan]!.entries()) {
        const tokens = isSame ? taken[place]! : Math.max(...taken)
        fullMs[place] = nowMs - passedMs + tokenMs * (isOver ? Math.min(burst, tokens) : tokens)
        lastMs = Math.max(lastMs, fullMs[place]!)
      }
      const soonerMs = segment.lastMs(slot) - lastMs
      if (soonerMs > 0 && (segment.marks[slot]! & MARK.members) !== 0) continue
      segment.fullMs.set(fullMs, slot * width)
      segment.plans[slot] = plan
      segment.mark(slot, soonerMs > L.keySoonMs ? MARK.disk | MARK.reset : MARK.disk)
    }
  }

  #table(view: QuotaView, nowMs: number): KeyTable {
    let table = this.#tables.get(view.name)
    if (table !== undefined && isOfDeleted(table.version, view)) {
      this.count -= table.count
      table = undefined
    }
    if (table === undefined) {
      table = new KeyTable(view, nowMs)
      this.#tables.set(view.name, table)
    } else if (table.version !== view.version) table.enter(view, nowMs)
    return table
  }

  /** Samples buckets, preferably in the new key's segment, and evicts the one that will be full soonest. */
  #evict(wanted: KeyTable, high: number, nowMs: number): void {
    const near = wanted.segment(high)
    const segment = near !== undefined && near.count > 0 ? near : this.#anySegment()
    if (segment === null) return
    this.#random = (Math.imul(this.#random, 1_664_525) + 1_013_904_223) >>> 0
    let [found, soonestMs, tries] = [-1, Number.POSITIVE_INFINITY, WAY_TRIES]
    for (let step = 0; step < segment.slots && tries > 0; step++) {
      const slot = (this.#random + step) & (segment.slots - 1)
      if (!isTaken(segment, slot)) continue
      tries--
      const lastMs = segment.lastMs(slot)
      if (lastMs >= soonestMs) continue
      found = slot
      soonestMs = lastMs
    }
    if (soonestMs > nowMs) this.evicted++
    segment.remove(found)
    this.count--
  }

  #anySegment(): Segment | null {
    for (const table of this.#tables.values()) for (const segment of table.segments()) return segment
    return null
  }
}

/** Whether this version belongs to an earlier quota of the same name, which was deleted and then re-created. */
const isOfDeleted = (version: number, { made = 0 }: QuotaView): boolean => version < made
const isTaken = ({ hashes }: Segment, slot: number): boolean => hashes[2 * slot] !== 0 || hashes[2 * slot + 1] !== 0
export const rowBytes = (width: number): number => 9 + 8 * width

function charge(segment: Segment, slot: number, tokens: number, nowMs: number): void {
  const { era, fullMs } = segment
  const paces = era.plans[segment.plans[slot]!]!
  const base = slot * era.width
  for (let at = 0; at < paces.length; at++) {
    const fromMs = Math.max(nowMs, fullMs[base + at]!)
    fullMs[base + at] = Math.max(nowMs, Math.min(nowMs + OWED_MS_MAX, fromMs + tokens * paces[at]!.tokenMs))
  }
  segment.mark(slot, MARK.members | MARK.disk | (tokens < 0 ? MARK.reset : 0))
}

/** Serializes the segment's buckets that have `mark`, and clears it. */
function rowsOf(segment: Segment, mark: number, soonMs: number, nowMs: number): Uint8Array {
  const { width, plans } = segment.era
  const rows = new DataView(new ArrayBuffer(segment.count * rowBytes(width)))
  let end = 0
  for (let slot = 0; slot < segment.slots; slot++) {
    if ((segment.marks[slot]! & mark) === 0) continue
    segment.marks[slot]! &= ~mark
    // A refunded bucket is included even if it is full, because other copies still show it as emptier.
    const isReset = (segment.marks[slot]! & MARK.reset) !== 0
    if ((segment.marks[slot]! & (MARK.members | MARK.disk)) === 0) segment.marks[slot]! &= ~MARK.reset
    if (segment.lastMs(slot) - nowMs < soonMs && !isReset) continue
    rows.setUint32(end, segment.hashes[2 * slot]!)
    rows.setUint32(end + 4, segment.hashes[2 * slot + 1]!)
    rows.setUint8(end + 8, segment.plans[slot]!)
    for (const [at, { tokenMs }] of plans[segment.plans[slot]!]!.entries()) {
      rows.setFloat64(end + 9 + 8 * at, Math.max(0, segment.fullMs[slot * width + at]! - nowMs) / tokenMs)
    }
    end += rowBytes(width)
  }
  segment.marked &= ~mark
  return new Uint8Array(rows.buffer, 0, end)
}

function joined(parts: readonly Uint8Array[]): Uint8Array {
  const all = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0))
  let end = 0
  for (const part of parts) {
    all.set(part, end)
    end += part.length
  }
  return all
}

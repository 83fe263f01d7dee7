/**
 * An exact bucket for each active key, of all quotas together: kept by whoever leads, and passed on to those who may lead next. Where more keys are active than
 * there is room for, one that is nearly full makes way: least is lost with it, and what a flood of new keys displaces is the flood.
 */
import type { KeyChange, QuotaView } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../../limits.js'
import { AdjustmentDedup } from '../adjustment-dedup.js'
import { KeyTable, MARK, type Segment } from './gcra-table.js'
import { SipHash } from './siphash.js'

/** What a member asks for under one key. */
export interface KeyAsk {
  /** Fewer are of no use. */
  readonly least: number
  readonly wanted: number
  /** Of earlier ones, not used. */
  readonly back: number
  /** Under which it is asked; left out: the quota's own limit. */
  readonly plan?: string | undefined
}

/** What came of it. */
export interface KeyShare {
  granted: number
  /** When the least wanted is there, where it was not all granted, or is not there. */
  retryAfterMs: number
  remaining: number
  /** Until all of its bandwidths are full again. */
  fullMs: number
  /** The most that can be taken at once. */
  limit: number
}

/** Buckets of one quota that have changed: for each its hash, and what was taken. */
export interface KeyRows {
  readonly quota: string
  readonly version: number
  /** Of rows of 9 + 8 x width bytes: the hash, the plan, and how many tokens each bandwidth is short of. */
  readonly rows: Uint8Array
  readonly width: number
}

/** Nobody owes more than 34 years of tokens. */
const OWED_MS_MAX = 2 ** 40
/** Buckets that are looked at for one that makes way. */
const WAY_TRIES = 16
/** Of a table, in each sweep: all of it in eight. */
const SWEPT = 32
const SEGMENTS = 256

export class KeyBuckets {
  readonly #keysMax: number
  readonly #tables = new Map<string, KeyTable>()
  #hash: SipHash
  #swept = 0
  /** Of all tables: where the next changes are told from. */
  #next = 0
  #probe = 1
  /** Changes that were executed: by the same secret. */
  readonly settled = new AdjustmentDedup()
  /** Buckets of all quotas. */
  count = 0
  /** Of them, those that had to make way before they were full. */
  evicted = 0
  /** How new this copy is: keyed/replication/leader-catch-up.ts. */
  edition = 0

  constructor(keysMax: number, secret: Uint8Array) {
    this.#keysMax = keysMax
    this.#hash = new SipHash(secret)
  }

  /** There is nothing that a next leader would need. */
  get empty(): boolean {
    return this.count + this.settled.count === 0
  }

  get secret(): Uint8Array {
    return this.#hash.secret
  }

  /** Another member's secret: its buckets have other names, and these are worth nothing any more. */
  adopt(secret: Uint8Array): void {
    if (secret.every((byte, at) => byte === this.secret[at])) return
    this.#hash = new SipHash(secret)
    this.#tables.clear()
    this.settled.clear()
    this.count = 0
  }

  ask(view: QuotaView, key: string, { least, wanted, back, plan: name }: KeyAsk, nowMs: number): KeyShare {
    const table = this.#table(view, nowMs)
    const { high, low } = this.#hash.of(key)
    let segment = table.segment(high)
    let slot = segment === undefined ? -1 : segment.find(high, low)
    if (back > 0 && slot >= 0) charge(segment!, slot, -back, nowMs)
    const plan = table.planOf(name)
    const limit = table.limitOf(plan)
    // Also where he is refused: who has a better plan does not wait at the pace of the old one.
    if (slot >= 0 && wanted > 0 && segment!.isFaster(slot, plan)) segment!.turn(slot, plan, nowMs)
    const available = slot < 0 ? limit : segment!.availableAt(slot, plan, nowMs)
    const granted = wanted <= available ? wanted : available >= least ? available : 0
    if (granted > 0) {
      if (slot < 0) {
        if (this.count >= this.#keysMax) this.#makeWay(table, high, nowMs)
        segment = table.opened(high)
        slot = segment.add(high, low, nowMs, plan)
        this.count++
      } else segment!.turn(slot, plan, nowMs)
      charge(segment!, slot, granted, nowMs)
    }
    // Who only asks what is left wants none, and hears when there are as many as he names.
    const lacks = granted < wanted || available < least
    let retryAfterMs = lacks ? 1 : 0
    let fullMs = 0
    if (slot >= 0) {
      if (lacks) retryAfterMs = segment!.waitMs(slot, plan, least, nowMs)
      fullMs = Math.ceil(Math.max(0, segment!.lastMs(slot) - nowMs))
    }
    return { granted, retryAfterMs, remaining: available - granted, fullMs, limit }
  }

  /** What is left under a key: by the plan under which something was taken last. */
  left(view: QuotaView, key: string, nowMs: number): KeyShare {
    const table = this.#table(view, nowMs)
    const { high, low } = this.#hash.of(key)
    const segment = table.segment(high)
    const slot = segment?.find(high, low) ?? -1
    const plan = slot < 0 ? undefined : table.nameOf(segment!.plans[slot]!)
    return this.ask(view, key, { least: 0, wanted: 0, back: 0, plan }, nowMs)
  }

  /** Once for each name of a request: returns whether it had been executed before. */
  change(view: QuotaView, { key, tokens, request }: KeyChange, nowMs: number): boolean {
    const { high, low } = this.#hash.of(`${view.name}\n${key}\n${request}`)
    if (this.settled.add(high * 2 ** 21 + (low >>> 11), nowMs)) return true
    if (tokens === null) this.reset(view, key, nowMs)
    else this.settle(view, key, tokens, nowMs)
    return false
  }

  /** Takes more than there is, where it must: what was used counts, also where it was not known before. Fewer than none: gives back. */
  settle(view: QuotaView, key: string, tokens: number, nowMs: number): void {
    const table = this.#table(view, nowMs)
    const { high, low } = this.#hash.of(key)
    let segment = table.segment(high)
    let slot = segment?.find(high, low) ?? -1
    if (slot < 0) {
      if (tokens <= 0) return
      if (this.count >= this.#keysMax) this.#makeWay(table, high, nowMs)
      segment = table.opened(high)
      slot = segment.add(high, low, nowMs)
      this.count++
    }
    charge(segment!, slot, tokens, nowMs)
  }

  /** The key begins anew, with a full bucket. */
  reset(view: QuotaView, key: string, nowMs: number): void {
    this.settle(view, key, Number.NEGATIVE_INFINITY, nowMs)
  }

  /** Quotas that are no more, or have no keys any more. */
  keep(isKeyed: (quota: string) => boolean): void {
    for (const [name, table] of this.#tables) {
      if (isKeyed(name)) continue
      this.count -= table.count
      this.#tables.delete(name)
    }
  }

  /** Changed limits hold from now on, also for keys that nobody asks for. */
  follow(viewOf: (quota: string) => QuotaView, nowMs: number): void {
    for (const name of this.#tables.keys()) this.#table(viewOf(name), nowMs)
  }

  /** Lets go of some of those that are full. */
  sweep(nowMs: number): void {
    this.settled.sweep(nowMs)
    for (const table of this.#tables.values()) {
      for (const segment of table.segments(this.#swept, this.#swept + SWEPT)) {
        for (let slot = segment.slots - 1; slot >= 0; slot--) {
          // Another one may have moved up into the slot.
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
    this.#swept = (this.#swept + SWEPT) % SEGMENTS
    if (this.#swept === 0) for (const table of this.#tables.values()) table.settle()
  }

  /**
   * What has changed since `mark` was told last, at most about `rowsMax` buckets, and tells it. Those that are full again within `soonMs` are left out: they
   * would be so before anybody needed them. Goes on where the last ones ended: however much changes, everything has its turn.
   */
  changes(mark: number, rowsMax: number, soonMs: number, nowMs: number): readonly KeyRows[] {
    const parts = new Map<KeyTable, Uint8Array[]>()
    let left = rowsMax
    for (let step = 0; step < SEGMENTS && left > 0; step++) {
      for (const table of this.#tables.values()) {
        const segment = table.segment(this.#next << 24)
        if (segment === undefined || (segment.marked & mark) === 0) continue
        const rows = rowsOf(segment, mark, soonMs, nowMs)
        if (rows.length === 0) continue
        left -= rows.length / rowBytes(table.width)
        parts.set(table, [...(parts.get(table) ?? []), rows])
      }
      this.#next = (this.#next + 1) % SEGMENTS
    }
    return [...parts].map(([{ name, version, width }, rows]) => ({ quota: name, version, width, rows: joined(rows) }))
  }

  /** Everything is to be told again: somebody has heard nothing of it yet. */
  remark(mark: number): void {
    this.#each((segment, slot) => {
      segment.marked |= mark
      segment.marks[slot]! |= mark
    })
  }

  /** Another member begins to tell everything. It cannot know what was decided here and not told yet. */
  doubt(): void {
    this.#each(({ marks }, slot) => {
      if ((marks[slot]! & MARK.members) === 0) marks[slot]! |= MARK.doubted
    })
  }

  /** It has told everything: those of which it said nothing are full. */
  fillDoubted(nowMs: number): void {
    this.#each((segment, slot) => {
      if ((segment.marks[slot]! & MARK.doubted) === 0 || segment.lastMs(slot) <= nowMs) return
      const { width } = segment.era
      segment.fullMs.fill(nowMs, slot * width, (slot + 1) * width)
      segment.mark(slot, MARK.disk | MARK.reset)
    })
  }

  #each(visit: (segment: Segment, slot: number) => void): void {
    for (const table of this.#tables.values())
      for (const segment of table.segments())
        for (let slot = 0; slot < segment.slots; slot++) if (isTaken(segment, slot)) visit(segment, slot)
  }

  /**
   * What another member, or a file, says. `passedMs`: since it was said. Of another version of the limit what was taken counts by the bandwidth in the same
   * place, where there are as many, or else by the emptiest. Nobody owes more than a bucket of a limit that is over. Against what was decided
   * here and not told yet, the emptier bucket counts.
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
        if (this.count >= this.#keysMax) this.#makeWay(table, high, nowMs)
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

  /** Of some buckets, in the place where there is to be room, the one that is full soonest. */
  #makeWay(wanted: KeyTable, high: number, nowMs: number): void {
    const near = wanted.segment(high)
    const segment = near !== undefined && near.count > 0 ? near : this.#anySegment()
    if (segment === null) return
    this.#probe = (Math.imul(this.#probe, 1_664_525) + 1_013_904_223) >>> 0
    let [found, soonestMs, tries] = [-1, Number.POSITIVE_INFINITY, WAY_TRIES]
    for (let step = 0; step < segment.slots && tries > 0; step++) {
      const slot = (this.#probe + step) & (segment.slots - 1)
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

/** What was counted under this version is of a quota that was deleted, and made anew since. */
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

/** Of those in the segment that have this mark, which is taken off. */
function rowsOf(segment: Segment, mark: number, soonMs: number, nowMs: number): Uint8Array {
  const { width, plans } = segment.era
  const rows = new DataView(new ArrayBuffer(segment.count * rowBytes(width)))
  let end = 0
  for (let slot = 0; slot < segment.slots; slot++) {
    if ((segment.marks[slot]! & mark) === 0) continue
    segment.marks[slot]! &= ~mark
    // To one that holds more than was told the others have to be set right.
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

/** The state of the naive model (model.ts), with its tombstones, records and ack marks. All lookups scan arrays. */
import type { Acquire, Configuration, LossReason, QuotaSpec, Reply, RequestToken } from '@leasehold/protocol'
import { ERRORS, type ErrorCode } from '@leasehold/protocol'
import type { Entry, MachineLimits } from '@leasehold/server/machine'

import type { PoolOracle } from './pools.js'

export interface Grant {
  name: string
  holder: string
  principal: string
  token: number
  ttlMs: number
  endMs: number
  lockDelayMs: number
  meta: string | null
  renewals: number
  claimed: boolean
  slot: number
  slots: number
  sinceS: number
}
/** A revoke of all holders that is still in progress. */
export interface PendingRevoke {
  grants: Grant[]
  principal: string
  atMs: number
}
export interface Delay {
  grant: Grant
  untilMs: number
}
export interface Waiter {
  id: number
  command: Acquire
  deadlineMs: number
  member: string
  lostMs: number | null
  sinceS: number
}
export interface Tombstone {
  token: number
  name: string
  reason: LossReason
  to: string | null
  atMs: number
}
export type Outcome =
  | { kind: 'queued'; waiter: number }
  | { kind: 'granted'; token: number }
  | { kind: 'held'; holder: string; untilMs: number; meta: string | null }
  | { kind: 'revoked'; token: number }
  | { kind: 'quota'; version: number }
  | { kind: 'notFound' }
  | { kind: 'canceled' }
  | { kind: 'evicted'; deadlineMs: number; sinceS: number; waiter: number }

/** The deadline of an unlimited wait. */
export const FOREVER = Number.MAX_SAFE_INTEGER

export interface RequestRecord {
  principal: string
  scope: string
  key: number | string
  /** Null if the request was canceled before it arrived. */
  parameters: string | null
  outcome: Outcome
  atMs: number
  /** The ack mark does not drop it. */
  kept?: boolean
}
export interface Mark {
  principal: string
  scope: string
  lowest: number
  atMs: number
}

/** A registered incarnation of a member. */
export interface Incarnation {
  member: string
  incarnation: number
  nonce: string
  url: string
  peerUrl: string
  formatMax: number
}

export const errorReply = (code: ErrorCode): Reply => ({ code: ERRORS[code].wire, fields: [] })
export const drop = <T>(list: T[], item: T) => void list.splice(list.indexOf(item), 1)

export class ModelMemory {
  readonly limits: MachineLimits
  timeMs = 0
  watermarkMs = 0
  term = 0
  format = 1
  holdAtMs = Number.NEGATIVE_INFINITY
  token = 0
  offerExtensionMs = 0
  readonly quotas = new Map<string, { text: string; version: number; parent: string | null; spec: QuotaSpec }>()
  /** By quota and key. `endings` counts the resumes or unblocks. */
  readonly suspensions = new Map<string, { endMs: number; recordedEndMs: number; endings: number }>()
  waiterIds = 0
  registrations = 0
  /** The current incarnation of each registered member. */
  incarnations: Incarnation[] = []
  /** The last executed numbered batch of each incarnation. */
  executed: { member: string; incarnation: number; batch: number }[] = []
  configuration: Configuration | null = null
  historyRange = { first: 1, last: 0 }
  grants: Grant[] = []
  delays: Delay[] = []
  waiting: Waiter[] = []
  /** By lease name. */
  readonly revokes = new Map<string, PendingRevoke>()
  /** The backlog steps left in this entry. */
  steps = 0
  /** Every tombstone ever created. Expiry and eviction are applied on lookup. */
  tombstones: Tombstone[] = []
  droppedTombstoneRows = 0
  /** In order of outcome. Queued records may be anywhere. */
  records: RequestRecord[] = []
  /** Least recently raised first. */
  marks: Mark[] = []
  entry!: Entry
  settled: { waiter: number; reply: Reply }[] = []
  revoked: { principal: string; name: string; token: number; reason: string }[] = []
  events: unknown[] = []
  /** Supplies the results of pool commands. Null if the test uses no pools. */
  poolOracle: PoolOracle | null = null

  constructor(limits: MachineLimits) {
    this.limits = limits
  }

  /** When a grant or a wait of this entry began, or 0 before format 5. */
  get startTimeS(): number {
    return this.format >= 5 ? Math.floor(this.entry.wallMs / 1_000) : 0
  }

  /** Copies the pool events that the real machine emitted at the current position. */
  copyPoolEvents(): void {
    for (const event of this.poolOracle?.eventsAt(this.events.length) ?? []) {
      this.historyRange.last++
      this.events.push(event)
    }
  }
  /** The retained tombstones in rows of `tombstonesPerRow`. Whole rows are dropped beyond `tombstonesMax`. */
  tombstoneRows(): Tombstone[][] {
    const { tombstonesPerRow, tombstonesMax } = this.limits
    const rows: Tombstone[][] = []
    for (let at = 0; at < this.tombstones.length; at += tombstonesPerRow)
      rows.push(this.tombstones.slice(at, at + tombstonesPerRow))
    this.droppedTombstoneRows = Math.max(this.droppedTombstoneRows, rows.length - tombstonesMax / tombstonesPerRow)
    return rows.slice(this.droppedTombstoneRows)
  }

  tombstoneOf(token: number): Tombstone | undefined {
    const found = this.tombstoneRows()
      .flat()
      .find((e) => e.token === token)
    return found && this.timeMs - found.atMs <= this.limits.tombstoneKeptMs ? found : undefined
  }

  recordWaiterOutcome(waiter: number, outcome: Outcome): void {
    const r = this.records.find((one) => one.outcome.kind === 'queued' && one.outcome.waiter === waiter)
    if (r !== undefined) this.recordOutcome(r, outcome)
  }

  recordOutcome(r: RequestRecord | null, outcome: Outcome): void {
    if (r === null) return
    if (this.records.includes(r)) drop(this.records, r)
    r.outcome = outcome
    r.atMs = this.timeMs
    this.records.push(r)
  }

  find(principal: string, scope: string, key: number | string): RequestRecord | undefined {
    const r = this.records.find((one) => one.principal === principal && one.scope === scope && one.key === key)
    if (r === undefined || r.outcome.kind === 'queued') return r
    return this.timeMs - r.atMs > this.limits.retentionMs ? undefined : r
  }

  isFull(principal: string): boolean {
    const count = [...this.records, ...this.marks].filter((one) => one.principal === principal).length
    return count >= this.limits.recordsPerPrincipalMax
  }

  markOf(principal: string, scope: string): Mark | undefined {
    return this.marks.find((m) => m.principal === principal && m.scope === scope)
  }
  lowest(principal: string, scope: string): number {
    const mark = this.markOf(principal, scope)
    return mark === undefined || this.timeMs - mark.atMs > this.limits.retentionMs ? 0 : mark.lowest
  }

  raise(principal: string, { scope, lowest }: Pick<RequestToken, 'scope' | 'lowest'>): void {
    const from = this.lowest(principal, scope)
    if (lowest <= from) return
    const before = this.markOf(principal, scope)
    if (before === undefined && this.isFull(principal)) return
    if (before !== undefined) drop(this.marks, before)
    this.marks.push({ principal, scope, lowest, atMs: this.timeMs })
    const below = this.records
      .filter((r) => r.principal === principal && r.scope === scope && typeof r.key === 'number' && r.key < lowest)
      .sort((a, b) => Number(a.key) - Number(b.key))
    for (const r of below) if (Number(r.key) >= from && !r.kept && !this.isUnlimited(r)) this.acknowledge(r)
  }

  /** Whether the record belongs to an unlimited wait that is queued, or may regain its place. */
  isUnlimited({ outcome }: RequestRecord): boolean {
    if (outcome.kind === 'evicted') return outcome.deadlineMs === FOREVER
    return outcome.kind === 'queued' && this.waiting.some((w) => w.id === outcome.waiter && w.deadlineMs === FOREVER)
  }

  acknowledge(r: RequestRecord): void {
    drop(this.records, r)
    const { outcome } = r
    if (outcome.kind !== 'queued') return
    this.waiting = this.waiting.filter((w) => w.id !== outcome.waiter)
    this.settled.push({ waiter: outcome.waiter, reply: errorReply('STALE') })
  }
}

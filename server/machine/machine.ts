/**
 * The replicated state machine: `apply(entry)` -> replies, answers to those who waited, events. Pure and synchronous:
 * it never reads a clock, draws a random number, awaits or imports I/O. What it computes is a function of its state
 * and the entry alone, so every member, and every replay of the log, arrives at the same state.
 *
 * Its tables are all of its state. Rows are loaded into them before the first apply or read, or not at all: what is
 * derived from rows (queues, what is due, the order of names) is built at the first use, or by `loaded()`.
 */
import {
  type AuditSeq,
  auditSeq,
  type ClusterMs,
  type Command,
  type Configuration,
  type FencingToken,
  type Flow,
  FORMATS,
  INTERNAL_OP,
  type LeaseView,
  type LogIndex,
  OP,
  type PoolMap,
  type PoolView,
  type QuotaView,
  type Reply,
  type ShardFields,
  type Term,
  type WorkerView,
} from '@leasehold/protocol'
import type { AccessView } from './access.js'
import type { MemberView } from './cluster/members.js'
import { accessChange } from './commands/access.js'
import { acquire } from './commands/acquire.js'
import { allocate } from './commands/allocate.js'
import { cancelWait } from './commands/cancel.js'
import { admitRun, configure, raiseTokens, trimAudit, trimEndings, waiterLost } from './commands/internal.js'
import { keyPlanSet } from './commands/key-plan.js'
import { poolDelete, poolSet } from './commands/pools.js'
import { quotaDelete, quotaSet } from './commands/quotas.js'
import { revoke } from './commands/revoke.js'
import { shardAssign, shardFree, shardOf } from './commands/shards.js'
import { release, renew, transfer } from './commands/tokens.js'
import { workerCheckIn, workerJoin, workerLeave } from './commands/workers.js'
import type { Applied, Entry, StoredTable, TabView } from './entry.js'
import { assertMachineLimits, MACHINE_LIMITS, type MachineLimits } from './limits.js'
import { DONE } from './replies.js'
import { State } from './state.js'
import { sweep, sweepDue } from './sweep.js'
import { type KeptShard, listOf, poolsOf, quotasOf, shardsOf, viewOf, workerOf } from './view.js'

export class Machine {
  /** Not to be used before loaded(). */
  readonly #rows: State
  #derived = false
  /** Everything that storage writes down and loads. */
  readonly tables: readonly StoredTable[]
  readonly #sized: readonly { readonly bytes: number }[]

  /**
   * Limits other than the usual are for tests: they are part of the state's meaning, the same on every member for
   * ever. So is another newest format.
   */
  constructor(limits: Partial<MachineLimits> = {}, formatMax = FORMATS.max) {
    const all = { ...MACHINE_LIMITS, ...limits }
    assertMachineLimits(all)
    const state = new State(all, formatMax)
    this.#rows = state
    const tables = [
      state.meta,
      state.leases.table,
      state.leases.renewals.table,
      state.waiters.table,
      state.endings.table,
      state.scopes,
      state.records,
      state.members.table,
      state.configuration,
      state.quotas.table,
      state.quotas.tabs,
      state.quotas.drawers,
      state.keyPlans.table,
      state.pools.table,
      state.pools.workers,
      state.pools.shards.table,
      state.pools.departures,
      state.access.keyTable,
      state.access.roleTable,
    ]
    this.tables = tables
    this.#sized = tables
  }

  /** Builds what is derived from loaded rows. Safe to call twice; the first use of the machine calls it, too. */
  loaded(): void {
    if (this.#derived) return
    this.#derived = true
    this.#rows.loaded()
  }

  get #state(): State {
    this.loaded()
    return this.#rows
  }

  /**
   * Throws for an entry that cannot follow the last one, for a command that this version does not know, and where the cluster goes on to a
   * format that it does not know.
   */
  apply(entry: Entry): Applied {
    const state = this.#state
    state.time.advance(entry)
    state.member = entry.member
    state.settled = []
    state.revoked = []
    state.drawn = []
    state.audit.begin(entry)
    sweep(state)
    const executed = state.members.takes(entry)
    const replies: Reply[] = []
    if (executed) for (const command of entry.commands) replies.push(execute(state, command))
    return {
      executed,
      replies,
      settled: state.settled,
      revoked: state.revoked,
      drawn: state.drawn,
      events: state.audit.end(),
      moreDue: sweepDue(state),
    }
  }

  get timeMs(): ClusterMs {
    return this.#state.time.nowMs
  }
  get horizonMs(): ClusterMs {
    return this.#state.time.horizonMs
  }

  /** The format in use (cluster/format.ts): nothing newer may be written. */
  get format(): number {
    return this.#state.meta.row.format
  }

  /** What was applied last, and the last fencing token that was granted: for whoever goes on from a salvaged state. */
  get position(): { readonly index: LogIndex; readonly term: Term; readonly token: FencingToken } {
    const { index, term, token } = this.#state.meta.row
    return { index: index as LogIndex, term: term as Term, token: token as FencingToken }
  }

  /**
   * Whether beats are needed: somebody may wait for time to move on (the end of a lease, an offer, a delay, a wait, a tab of tokens; a bucket that fills).
   * Not so for what is only remembered: it is judged by the time of whoever asks, and swept with the next entry,
   * whenever that comes.
   */
  get timed(): boolean {
    return this.#state.leases.size > 0 || this.#state.quotas.timed || this.#state.pools.timed
  }

  /** Who votes, who learns, where each is reached. Null before any was configured. */
  get configuration(): Configuration | null {
    return this.#state.configuration.current
  }
  /** Every member whose process was ever admitted and that was not removed, in the order of their ids. */
  get members(): readonly MemberView[] {
    return this.#state.members.views()
  }

  /** Keys and roles. */
  get access(): AccessView {
    return this.#rows.access
  }

  /** Null for a free name. */
  lease(name: string): LeaseView | null {
    const lease = this.#state.leases.get(name)
    return lease === undefined ? null : viewOf(this.#state, lease)
  }

  /** `next` is the last name of the page, or null where the listing ends. */
  list(query: { prefix: string; after: string | null; limit: number }): {
    leases: readonly LeaseView[]
    next: string | null
  } {
    return listOf(this.#state, query)
  }

  /** Null where there is none. */
  quota(name: string): QuotaView | null {
    const quota = this.#state.quotas.get(name)
    return quota === null ? null : this.#state.quotas.view(quota)
  }

  /** The plan that a key has of its own in this quota; null where it has none. */
  keyPlan(quota: string, key: string): string | null {
    return this.#state.keyPlans.get(quota, key)
  }

  /** Each bucket that a take from it comes out of; none where there is no such quota, or one for each key. */
  flowsOf(name: string): readonly Flow[] {
    const quota = this.#state.quotas.get(name)
    return quota === null ? [] : this.#state.quotas.flows(quota)
  }

  /** `next` is the last name of the page, or null where the listing ends. */
  listQuotas(query: { prefix: string; after: string | null; limit: number }): {
    quotas: readonly QuotaView[]
    next: string | null
  } {
    return quotasOf(this.#state, query)
  }

  /** What this member's process has drawn, of tabs that have not ended. */
  tabsOf(member: string): readonly TabView[] {
    return this.#state.quotas.tabsOf(member)
  }

  /** The last draw of this member's process that was executed; 0 before any. */
  lastDrawOf(member: string): number {
    return this.#state.quotas.lastDrawOf(member)
  }

  /** Null where there is none. */
  pool(name: string): PoolView | null {
    const pool = this.#state.pools.get(name)
    return pool === null ? null : this.#state.pools.view(pool)
  }

  /** `next` is the last name of the page, or null where the listing ends. */
  listPools(query: { prefix: string; after: string | null; limit: number }): {
    pools: readonly PoolView[]
    next: string | null
  } {
    return poolsOf(this.#state, query)
  }

  /** All that decides who has which workers, as of the applied state. Null where there is no such pool. */
  poolMap(name: string): PoolMap | null {
    const pool = this.#state.pools.get(name)
    return pool === null ? null : this.#state.pools.map(pool)
  }

  /** In the order of their ids, with those that wait. None where there is no such pool. */
  poolWorkers(name: string): readonly WorkerView[] {
    return this.#state.pools.get(name)?.workers.map((worker) => workerOf(this.#state, worker)) ?? []
  }

  /** Null where nobody has, or lately had, this id. */
  poolWorker(name: string, id: string): WorkerView | null {
    const worker = this.#state.pools.worker(name, id)
    return worker === null ? null : workerOf(this.#state, worker)
  }

  /** Of the isolated class, in the order of the tenants; `next` is the last one of the page, or null where the listing ends. */
  listShards(
    name: string,
    query: { after: string | null; limit: number },
  ): { shards: readonly KeptShard[]; next: string | null } {
    const pool = this.#state.pools.get(name)
    return pool === null ? { shards: [], next: null } : shardsOf(this.#state, pool, query)
  }

  /** Of the isolated class: null where the tenant has none. */
  shard(name: string, tenant: string): ShardFields | null {
    const pool = this.#state.pools.get(name)
    const assignment = this.#state.pools.shards.get(name, tenant)
    return pool === null || assignment === null ? null : shardOf(pool, assignment)
  }

  /** Held and offered ones, those included that have ended and wait for the sweep. */
  get leaseCount(): number {
    return this.#state.leases.liveCount
  }
  get waiterCount(): number {
    return this.#state.waiters.size
  }
  /** The estimated heap size of the whole state (heap-bytes.ts). */
  get stateBytes(): number {
    let bytes = this.#state.pools.shards.indexBytes
    for (const table of this.#sized) bytes += table.bytes
    return bytes
  }
  /** Of the tombstones of ended grants. */
  get endingsSize(): { readonly rows: number; readonly bytes: number } {
    const { size, bytes } = this.#state.endings.table
    return { rows: size, bytes }
  }
  /** Records of requests, and marks of sessions. */
  get rememberedCount(): number {
    return this.#state.records.size + this.#state.scopes.size
  }
  /** What is remembered of a request: itself, or only the mark of its session. */
  remembered(principal: string, scope: string, key: number | string): 'request' | 'session' | 'nothing' {
    const found = this.#state.scopes.find(principal, scope)
    if (found?.records.now.has(key)) return 'request'
    return found === null || found.mark === null ? 'nothing' : 'session'
  }
  /** The seqs that are kept: none while first > last. */
  get audit(): { readonly first: AuditSeq; readonly last: AuditSeq } {
    const meta = this.#state.meta.row
    return { first: auditSeq(meta.auditFirst), last: auditSeq(meta.auditLast) }
  }
}

function execute(state: State, command: Command): Reply {
  switch (command.op) {
    case OP.acquire:
      return acquire(state, command)
    case OP.renew:
      return renew(state, command)
    case OP.release:
      return release(state, command)
    case OP.transfer:
      return transfer(state, command)
    case OP.revoke:
      return revoke(state, command)
    case OP.cancelWait:
      return cancelWait(state, command)
    case OP.quotaSet:
      return quotaSet(state, command)
    case OP.quotaDelete:
      return quotaDelete(state, command)
    case OP.keyPlanSet:
      return keyPlanSet(state, command)
    case OP.poolSet:
      return poolSet(state, command)
    case OP.poolDelete:
      return poolDelete(state, command)
    case OP.workerJoin:
      return workerJoin(state, command)
    case OP.workerCheckIn:
      return workerCheckIn(state, command)
    case OP.workerLeave:
      return workerLeave(state, command)
    case OP.shardAssign:
      return shardAssign(state, command)
    case OP.shardFree:
      return shardFree(state, command)
    case OP.accessChange:
      return accessChange(state, command)
    case INTERNAL_OP.beat:
    case INTERNAL_OP.sweep:
      return DONE // the entry itself has moved time on and swept
    case INTERNAL_OP.admitRun:
      return admitRun(state, command)
    case INTERNAL_OP.waiterLost:
      return waiterLost(state, command)
    case INTERNAL_OP.trimAudit:
      return trimAudit(state, command)
    case INTERNAL_OP.trimEndings:
      return trimEndings(state, command)
    case INTERNAL_OP.raiseTokens:
      return raiseTokens(state, command)
    case INTERNAL_OP.configure:
      return configure(state, command)
    case INTERNAL_OP.allocate:
      return allocate(state, command)
    default:
      throw new Error(`a command that this version does not know: ${JSON.stringify(command)}`)
  }
}

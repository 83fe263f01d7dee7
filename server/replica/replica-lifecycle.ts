/**
 * One member's replica as the rooms above see it: its states from starting to closed, reads, ticks and upkeep around the
 * pipeline. It must be closable at any moment, twice, and in bounded time.
 */

import {
  ACCESS_FORMAT,
  type ClientCommand,
  CONDITION_FORMAT,
  FIRST_FORMAT,
  hasPoolExtension,
  INTERNAL_OP,
  isPoolCommand,
  KEY_FORMAT,
  memberOf,
  OP,
  type PeerId,
  POOL_FORMAT,
  POOL_REPLACEMENT_FORMAT,
  peerIdOf,
  QUOTA_FORMAT,
  type Run,
  type TabReport,
  type Want,
} from '@leasehold/protocol'
import type { ReplicatedLog } from '../log/index.js'
import { FORWARD, LOG_LIMITS } from '../log/index.js'
import type { Clock, Telemetry } from '../ports/index.js'
import type { EventPage, EventQuery, Headroom, Store } from '../storage/index.js'
import { Applier } from './apply/applier.js'
import { ApplyLag } from './apply/apply-lag.js'
import type { RevokedListener } from './apply/event-feed.js'
import { Retention } from './apply/history-retention.js'
import { SlowLeaderDetector } from './disk/slow-leader-detector.js'
import { Watchdog } from './disk/stall-watchdog.js'
import type { DrawnListener, ToldListener } from './draws/draw-coordinator.js'
import { REPLICA_LIMITS } from './limits.js'
import type { MembershipChange } from './membership/plan-change.js'
import { STUCK } from './messages.js'
import type { ReplicaOptions } from './options.js'
import { StateLimits } from './propose/state-limits.js'
import type { MemberStatus, Recipient, Replica, Subscriber, UnreadyCause } from './replica.js'
import type { AppliedState, MachineInUse } from './state-machine.js'
import { Ticks } from './ticks.js'
import { ClusterPace } from './time/clock-rate-monitor.js'

const REMOVED = 'this member was removed from its cluster; nothing was executed'

type State = 'starting' | 'serving' | 'draining' | 'closed' | 'dead'

export class ReplicaLifecycle implements Replica {
  readonly #log: ReplicatedLog
  readonly #store: Store
  readonly #machine: MachineInUse
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #memberId: string
  readonly #self: PeerId
  readonly #fatal: (error: Error) => void
  readonly #pipeline: Applier
  readonly #retention: Retention
  readonly #watchdog: Watchdog
  readonly #ownDisk: SlowLeaderDetector
  readonly #lag: ApplyLag
  readonly #limits: StateLimits
  readonly #headroom: Pick<Headroom, 'low' | 'check'>
  /** Of this cluster, as far as was applied here: not yet, or one of it, or no longer. */
  #standing: 'unknown' | 'member' | 'removed' = 'unknown'
  readonly #ticks: Ticks
  readonly #pace: ClusterPace
  #state: State = 'starting'
  #gaugedMs = Number.NEGATIVE_INFINITY
  #handedOverMs = Number.NEGATIVE_INFINITY
  #auditCheckedMs: number
  #admitted: () => void = () => {}
  #closed: Promise<void> | null = null

  constructor(given: ReplicaOptions) {
    const headroom = given.headroom ?? { low: false, check: async () => false }
    const options = { ...given, machine: { current: given.machine }, headroom }
    this.#log = options.log
    this.#store = options.store
    this.#machine = options.machine
    this.#clock = options.clock
    this.#telemetry = options.telemetry
    this.#memberId = options.memberId
    const { identity } = options.store.recovered
    this.#self = peerIdOf(identity.memberId, identity.directoryId)
    this.#fatal = options.fatal
    this.#pace = new ClusterPace(options.telemetry)
    const nowMs = options.clock.monotonicMs()
    this.#auditCheckedMs = nowMs
    this.#retention = new Retention(options.store, options)
    this.#headroom = headroom
    this.#watchdog = new Watchdog(nowMs, (error) => this.#die(error))
    this.#ownDisk = new SlowLeaderDetector(nowMs)
    this.#lag = new ApplyLag(nowMs)
    this.#pipeline = new Applier(options, {
      admitted: () => this.#admitted(),
      flushed: () => this.#watchdog.progress(),
      fatal: (error) => this.#die(error),
    })
    this.#limits = new StateLimits(options, this.#pipeline, (...asked) => this.submit(...asked))
    this.#machine.current.loaded()
    this.#ticks = new Ticks(options.clock, () => this.#tick())
  }

  /** Joins the cluster; until then it serves nobody. Called once. Of a member that is alone it resolves once its run has been admitted. */
  async start(): Promise<void> {
    const admitted = new Promise<void>((resolve) => (this.#admitted = resolve))
    try {
      await this.#log.start(this.#pipeline)
      // Alone, this is a matter of milliseconds, and whoever starts a server finds it serving. Elsewhere others may still be on their way.
      if (this.#log.status.peers.every(({ peer }) => peer === this.#self)) await admitted
      this.#state = 'serving'
    } catch (error) {
      this.#ticks.stop()
      throw error
    }
  }

  get status(): MemberStatus {
    return {
      ...this.#log.status,
      clusterId: this.#store.recovered.identity.clusterId,
      memberId: this.#memberId,
      self: this.#self,
      appliedIndex: this.#pipeline.appliedIndex,
      standings: this.#pipeline.standings.applied,
      heardOf: this.#pipeline.standings.heardOf,
      clusterMs: this.state.timeMs,
      format: this.#pipeline.format,
      leases: this.state.leaseCount,
      waiters: this.state.waiterCount,
    }
  }

  get ready(): boolean {
    if (this.#state !== 'serving' || this.#standing === 'removed') return false
    return this.#pipeline.serving && !this.#watchdog.slow && !this.#lag.lagging && !this.#avoidedForLowDisk
  }

  get unreadyCause(): UnreadyCause | null {
    if (this.#state !== 'serving') return this.#state === 'starting' ? 'starting' : 'stopping'
    if (this.#standing === 'removed') return 'removed'
    if (this.#watchdog.slow) return 'diskHung'
    if (this.#log.status.leader === null) return 'noLeader'
    // A process serves once it has applied its own admission.
    if (!this.#pipeline.serving || this.#lag.lagging) return 'lagging'
    if (this.#avoidedForLowDisk) return 'diskLow'
    return this.#awaitsPromotion ? 'notPromoted' : null
  }

  get #avoidedForLowDisk(): boolean {
    return this.#headroom.low && this.#pipeline.growth.othersHaveRoom
  }

  /** This directory is a learner, and an older directory of the same member still has the vote. */
  get #awaitsPromotion(): boolean {
    const { learners = [], voters = [] } = this.state.configuration ?? {}
    return learners.includes(this.#self) && voters.some((peer) => memberOf(peer) === this.#memberId)
  }

  get closedMs(): number {
    return this.#pipeline.closedMs
  }

  get inFlight(): number {
    return this.#pipeline.inFlight
  }

  submit(command: ClientCommand, to: Recipient, id: number, attempt: number, deadlineMs: number): void {
    if (this.#state !== 'serving') {
      this.#pipeline.refuse(to, id, attempt, this.#state === 'starting' ? 'NO_QUORUM' : 'SHUTTING_DOWN')
    } else if (this.#standing === 'removed') this.#pipeline.refuse(to, id, attempt, 'NO_QUORUM', REMOVED)
    else if (this.#stuck) this.#pipeline.refuse(to, id, attempt, 'NO_QUORUM', STUCK)
    else if (this.#pipeline.format < formatOf(command)) this.#pipeline.refuse(to, id, attempt, 'UPGRADE_PENDING')
    else if (this.#pipeline.format < POOL_REPLACEMENT_FORMAT && hasPoolExtension(command))
      this.#pipeline.refuse(to, id, attempt, 'INVALID_ARGUMENT', EXTENSION_PENDING)
    else this.#limits.submit(command, to, id, attempt, deadlineMs)
  }

  /** Its disk may answer again; one that has failed is no longer asked, nor is anybody told. */
  get #stuck(): boolean {
    return this.#watchdog.stuck && !this.#store.failed
  }

  detach(to: Recipient): void {
    this.#limits.detach(to)
    this.#pipeline.detach(to)
  }

  get state(): AppliedState {
    return this.#machine.current
  }
  changeMembers(change: MembershipChange): Promise<void> {
    return this.#pipeline.reconfiguring.change(change)
  }
  handOver(member: string): boolean {
    const voters = this.state.configuration?.voters ?? []
    const peer = voters.find((one) => one === member || memberOf(one) === member)
    return peer !== undefined && this.#log.handOver(peer)
  }

  readBarrier(): Promise<void> {
    return this.#log.readBarrier()
  }
  get drift(): number {
    return this.#pace.drift
  }
  get run(): Run | null {
    return this.#pipeline.draws.run
  }
  get leaderPeer(): PeerId | null {
    return this.#pipeline.draws.leader
  }
  get leads(): boolean {
    return this.#pipeline.draws.leads
  }
  draw(reports: readonly TabReport[], wants: readonly Want[]): number {
    if (this.#pipeline.format < QUOTA_FORMAT) throw new Error('nobody draws before every member knows of quotas')
    return this.#pipeline.draws.draw(reports, wants)
  }
  get drawing(): boolean {
    return this.#pipeline.draws.under
  }
  onDrawn(listener: DrawnListener): () => void {
    return this.#pipeline.draws.onDrawn(listener)
  }
  sendToPeer(peer: PeerId, body: Uint8Array): boolean {
    if (this.#pipeline.format < QUOTA_FORMAT || body.length > REPLICA_LIMITS.toldBytesMax) return false
    return this.#log.send(peer, { kind: FORWARD.told, term: this.#log.status.term, body })
  }
  onPeerMessage(listener: ToldListener): () => void {
    return this.#pipeline.draws.onTold(listener)
  }
  readEvents(query: EventQuery): Promise<EventPage> {
    return this.#store.readEvents(query)
  }
  get audit() {
    return this.#store.audit
  }
  subscribe(subscriber: Subscriber): () => void {
    return this.#pipeline.feed.subscribe(subscriber)
  }
  onRevoked(listener: RevokedListener): () => void {
    return this.#pipeline.feed.onRevoked(listener)
  }

  close(): Promise<void> {
    this.#closed ??= this.#shutDown()
    return this.#closed
  }

  /** Whether nothing is under way that the next tick would see to. */
  #tick(): boolean {
    const nowMs = this.#clock.monotonicMs()
    this.#watchdog.tick(nowMs, this.#store.flushing)
    if (this.#state === 'dead') return false
    this.#log.tick(this.#watchdog.slow)
    const { appliedIndex, standings } = this.#pipeline
    this.#lag.tick(nowMs, appliedIndex, Math.max(this.#log.lastIndex, standings.appliedMax))
    if (this.#stuck) this.#pipeline.abandon()
    const rests = this.#pipeline.tick(nowMs, nowMs + LOG_LIMITS.tickMs)
    if (this.#state !== 'serving') return false
    this.#lookUp()
    this.#limits.tick()
    if (this.#ownDisk.tick(nowMs, this.#watchdog.flushingMs, this.#isAlone) && this.#giveWay())
      this.#telemetry.log('warn', 'disk too slow to lead')
    if (this.#log.leading && nowMs - this.#auditCheckedMs >= REPLICA_LIMITS.auditCheckMs) this.#checkAudit(nowMs)
    if (nowMs - this.#gaugedMs >= REPLICA_LIMITS.gaugeMs) this.#gauge(nowMs)
    return rests && !this.#store.flushing && this.#log.leaveOut()
  }

  #checkAudit(nowMs: number): void {
    this.#auditCheckedMs = nowMs
    this.#retention.due(this.state.timeMs).then(
      (through) => {
        if (through === null || this.#state !== 'serving' || !this.#log.leading) return
        this.#pipeline.want({ op: INTERNAL_OP.trimAudit, through })
      },
      (error) => this.#telemetry.log('error', 'audit not trimmed', { reason: String(error) }),
    )
  }

  #gauge(nowMs: number): void {
    this.#gaugedMs = nowMs
    void this.#checkDisk()
    this.#pace.look(nowMs, this.state.timed ? this.state.timeMs : null)
    this.#pipeline.announce()
    this.#limits.report()
    this.#telemetry.gauge('leases', this.state.leaseCount)
    this.#telemetry.gauge('waiters', this.state.waiterCount)
    const { commitIndex, firstIndex, lastIndex } = this.#log.status
    this.#telemetry.gauge('apply_lag', commitIndex - this.#pipeline.appliedIndex)
    this.#telemetry.gauge('log_entries', lastIndex + 1 - firstIndex)
  }

  async #checkDisk(): Promise<void> {
    const before = this.#headroom.low
    try {
      const low = await this.#headroom.check()
      this.#telemetry.gauge('disk_low', Number(low))
      if (low && !before) this.#telemetry.log('error', 'disk nearly full')
      if (!low && before) this.#telemetry.log('info', 'disk has room again')
      if (low !== before) this.#pipeline.announce()
      if (low && this.#state === 'serving') this.#giveWay()
    } catch (error) {
      // A disk that cannot say how full it is says so when it is written to.
      this.#telemetry.log('warn', 'free space unknown', { reason: String(error) })
    }
  }

  /** This member leads, and the others have written down all that it has. */
  readonly #isAlone = (): boolean => {
    if (!this.#log.leading) return false
    const { commitIndex, lastIndex } = this.#log.status
    return commitIndex === lastIndex
  }

  /** To a leader that has room, as it said itself; where nobody has, this one goes on. */
  #giveWay(): boolean {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#handedOverMs < REPLICA_LIMITS.handoverAgainMs) return false
    const { growth } = this.#pipeline
    const done = this.#log.handOver(null, (peer) => growth.hasRoom(peer))
    if (done) this.#handedOverMs = nowMs
    return done
  }

  /** Whether the configuration names this member. One that catches up sees old ones first, which did not name it yet. */
  #lookUp(): void {
    const { configuration } = this.state
    if (configuration === null) return
    const named = configuration.addresses[this.#self] !== undefined
    if (named) this.#standing = 'member'
    else if (this.#standing === 'member') {
      this.#standing = 'removed'
      this.#telemetry.log('error', 'removed from the cluster', { peer: this.#self })
      this.#pipeline.abandon()
    }
  }

  /** The process is about to end: nobody may get an answer that is not durable. */
  #die(error: Error): void {
    if (this.#state === 'dead') return
    this.#state = 'dead'
    this.#ticks.stop()
    this.#pipeline.stop()
    this.#log.close().catch(() => {})
    this.#fatal(error)
  }

  async #shutDown(): Promise<void> {
    if (this.#state !== 'dead') this.#state = 'draining'
    let disarm = () => {}
    const late = new Promise<never>((_, reject) => {
      disarm = this.#clock.after(REPLICA_LIMITS.closeMsMax, () =>
        reject(new Error(`not closed within ${REPLICA_LIMITS.closeMsMax} ms: a flush is still under way`)),
      )
    })
    try {
      // Whoever takes over is chosen, so that nobody has to wait for an election; what is on its way goes on there.
      const nowMs = this.#clock.monotonicMs()
      const handingOver = this.#log.handOver(null)
      if (handingOver) await Promise.race([this.#pipeline.deposed(nowMs + LOG_LIMITS.handoverMsMax), late])
      await Promise.race([this.#pipeline.drain(nowMs + REPLICA_LIMITS.drainMsMax), late])
      this.#ticks.stop()
      await Promise.race([this.#log.close().then(() => this.#store.close()), late])
      if (this.#state === 'draining') this.#state = 'closed'
    } finally {
      disarm()
      this.#ticks.stop()
      this.#pipeline.feed.close()
    }
  }
}

/** Refused with the code that an older member gives, so that clients fall back at once instead of retrying. */
const EXTENSION_PENDING =
  'the last field of this worker request needs every member to be upgraded; send the request without it'

/** The first format that has this command. */
function formatOf(command: ClientCommand): number {
  if (isPoolCommand(command.op)) return POOL_FORMAT
  if (command.op === OP.accessChange) return ACCESS_FORMAT
  if (command.op === OP.keyPlanSet) return KEY_FORMAT
  if (command.op !== OP.quotaSet && command.op !== OP.quotaDelete) return FIRST_FORMAT
  if (command.op === OP.quotaSet && Object.keys(command.spec.plans).length > 0) return KEY_FORMAT
  return command.ifVersion === undefined ? QUOTA_FORMAT : CONDITION_FORMAT
}

/** Resolves once the replica serves. Rejects where the log cannot be replayed. */
export async function createReplica(options: ReplicaOptions): Promise<Replica> {
  const shell = new ReplicaLifecycle(options)
  await shell.start()
  return shell
}

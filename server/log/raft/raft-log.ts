/**
 * Implements `ReplicatedLog` by driving the Raft core with the store, the transport and the clock. After every input it
 * sends messages, starts the next write, and then applies committed entries, so disk, network and CPU work overlap.
 *
 * Invariants: a vote or an acknowledgment is sent only after the sync that it depends on. The listener receives only
 * entries that are committed and synced locally.
 */
import {
  type ClusterMs,
  type Configuration,
  type LogIndex,
  logIndex,
  type PeerId,
  ProtocolError,
  peerIdOf,
} from '@leasehold/protocol'
import type { Clock, Random, Telemetry, Transport } from '../../ports/index.js'
import type { OutgoingSnapshot, Recovered, SnapshotHead, Store } from '../../storage/index.js'
import { electionTicks, timeoutScaleOf } from '../election-timeout.js'
import { Flushes } from '../flushes.js'
import type { Forward } from '../forwards.js'
import { LOG_LIMITS } from '../limits.js'
import { Links } from '../links.js'
import type { LogListener, LogStatus, ReplicatedLog, Voters } from '../log.js'
import { countCommands, type Draft, entriesFromDrafts, type ReplicaEntry, releaseCommands } from '../log-entry.js'
import { decodeMessage } from '../messages.js'
import { ReadBarriers, randomFirstReadId } from '../read-barriers.js'
import { snapshotThrough } from '../snapshot-through.js'
import { chooseSuccessor, initialConfiguration, isQuorum, statusOf } from '../status.js'
import { TimeSlicer } from '../time-slicer.js'
import { CommitNotifier } from './commit-notifier.js'
import type { Raft, RaftLimits, Write } from './core/index.js'
import { CorruptionStepDown } from './corruption-step-down.js'
import { EntryLoader } from './entry-loader.js'
import { LeadershipNotifier } from './leadership-notifier.js'
import { BOOTSTRAP_INDEX, createCore, findConfigEntries, readBootstrapEntry } from './open-log.js'
import { RollbackGuard } from './rollback-guard.js'
import { SkippedTick } from './skipped-tick.js'
import { Snapshots } from './snapshot/snapshots.js'

export interface RaftLogOptions {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
  readonly telemetry: Telemetry
  /** Null for a standalone member. */
  readonly transport: Transport | null
  /** The addresses that a joining member connects to until a configuration includes it. It cannot lead before that. */
  readonly seedPeers?: Readonly<Record<PeerId, string>>
  readonly electionTimeoutMs?: number | undefined
  readonly limits?: Partial<RaftLimits>
  /** Called on an unrecoverable error. The process must exit. */
  readonly fatal: (error: Error) => void
}

export class RaftLog implements ReplicatedLog, Voters {
  readonly kind = 'voters'
  readonly membership: Voters = this
  readonly spaceLow = false
  transfers = 0
  readonly timeoutScale: number
  readonly #options: RaftLogOptions
  readonly #store: Store
  readonly #self: PeerId
  readonly #links: Links
  readonly #reads: ReadBarriers
  readonly #entryLoader: EntryLoader
  readonly #flushes: Flushes
  /** Null for a standalone member. */
  readonly #commitNotifier: CommitNotifier | null
  readonly #leadership: LeadershipNotifier
  readonly #stepDown: CorruptionStepDown
  readonly #rollbackGuard: RollbackGuard
  readonly #timeSlicer: TimeSlicer
  readonly #skippedTick: SkippedTick
  #snapshots: Snapshots | null = null
  #core!: Raft<ReplicaEntry>
  #listener!: LogListener
  #state: 'new' | 'starting' | 'live' | 'closed' = 'new'
  #appliedIndex: LogIndex
  /** The last entry that was appended here or taken from the core for writing. `#lastTimeMs` is its timestamp. */
  #lastIndex: LogIndex
  #lastTimeMs: ClusterMs
  #pumping = false
  #pumpAgain = false
  #flushRequested = false
  /** Entries were appended that no flush includes yet. */
  #unwritten = false
  /** A flush has completed, and the listener's `onReady` has not been called yet. */
  #readyDue = false
  /** A snapshot is being installed: nothing is written, acknowledged or applied. */
  #installing = false
  constructor(options: RaftLogOptions) {
    this.#options = { ...options, limits: { ...electionTicks(options.electionTimeoutMs), ...options.limits } }
    this.timeoutScale = timeoutScaleOf(options.electionTimeoutMs)
    this.#store = options.store
    const { identity, checkpointIndex, lastIndex, lastTimeMs } = options.store.recovered
    this.#self = peerIdOf(identity.memberId, identity.directoryId)
    this.#appliedIndex = checkpointIndex
    this.#lastIndex = lastIndex
    this.#lastTimeMs = lastTimeMs
    this.#links = new Links(options, {
      consensus: (from, bytes) => {
        const message = decodeMessage(bytes)
        this.#input(() => this.#core.step(from, message))
      },
      forwarded: (from, message) => this.#input(() => this.#listener.onForward(from, message)),
      bulk: (from, bytes) => this.#snapshots?.message(from, bytes),
      bulkWritable: (peer) => this.#snapshots?.sender.onWritable(peer),
      changed: (peer, change) => this.#input(() => this.#onLinkChange(peer, change)),
      outdated: this.#fail,
    })
    this.#reads = new ReadBarriers({
      nowMs: () => options.clock.monotonicMs(),
      from: randomFirstReadId(options.random),
      readIndex: (read) => this.#input(() => this.#core.readIndex(read)),
      applied: () => this.#appliedIndex,
      timeoutScale: this.timeoutScale,
    })
    this.#leadership = new LeadershipNotifier(options.telemetry, {
      lead: (term) => this.#listener.onLeading(term, this.#lastTimeMs),
      follow: (term, leader) => {
        this.#snapshots?.sender.stop()
        this.#listener.onFollowing(term, leader)
      },
    })
    this.#commitNotifier =
      options.transport && new CommitNotifier(options.clock, identity.memberId, () => this.#input(() => {}))
    this.#flushes = new Flushes(options, (write) => this.#onFlushed(write))
    this.#rollbackGuard = new RollbackGuard(options, this.#fail)
    this.#timeSlicer = new TimeSlicer(options.clock, () => this.#input(() => {}))
    this.#skippedTick = new SkippedTick(options.clock, () => this.#core.tick())
    this.#stepDown = new CorruptionStepDown(options, {
      status: () => (this.#state === 'live' ? this.#core.status : null),
      transferLeadership: (to) => this.transferLeadership(to),
      fatal: this.#fail,
    })
    this.#entryLoader = new EntryLoader({
      store: options.store,
      self: this.#self,
      fetched: (to, entries) => this.#input(() => this.#core.fetched(to, entries)),
      failed: (to) => this.#input(() => this.#core.fetchFailed(to)),
      onCorruption: (error) => this.#stepDown.onCorruption(error),
      fatal: this.#fail,
    })
  }

  get status(): LogStatus {
    const core = this.#state === 'live' ? this.#core.status : null
    const status = statusOf(core, this.#store.recovered, this.#configuration.addresses, this.#options.transport)
    return { ...status, leaderChanges: this.#leadership.leaderChanges }
  }

  get lastIndex(): LogIndex {
    return this.#state === 'live' ? this.#core.status.lastIndex : this.#lastIndex
  }

  get leading(): boolean {
    return this.#leadership.leading && this.#state === 'live'
  }

  get transferring(): boolean {
    return this.leading && this.#core.transferring
  }

  get latencyMs(): number {
    return 0
  }

  get quorumFresh(): boolean {
    return this.leading && this.#core.quorumFresh
  }

  get mayReconfigure(): boolean {
    return this.leading && this.#core.mayReconfigure
  }

  get ready(): boolean {
    return this.leading && !this.#store.flushing && !this.#unwritten && this.#core.proposalBytesLeft > 0
  }

  async start(listener: LogListener): Promise<void> {
    if (this.#state !== 'new') throw new Error('a log can be started only once')
    this.#state = 'starting'
    this.#listener = listener
    const { lastIndex } = this.#store.recovered
    if (this.#appliedIndex < BOOTSTRAP_INDEX && lastIndex >= BOOTSTRAP_INDEX) {
      const entry = await readBootstrapEntry(this.#store)
      this.#appliedIndex = entry.index
      listener.apply(entry)
    }
    const reconfigurations = await findConfigEntries(this.#store, this.#appliedIndex, lastIndex)
    if (this.#isClosed()) return
    const configuration = this.#configuration
    const coreOptions = { ...this.#options, configuration, applied: this.#appliedIndex, reconfigurations }
    this.#core = createCore(this.#store.recovered, coreOptions)
    this.#state = 'live'
    this.#snapshots = this.#createSnapshots(listener)
    await this.#links.start()
    this.#links.setPeers(this.#self, this.#configuration)
    if (isQuorum(configuration, (peer) => peer === this.#self)) this.#input(() => this.#core.campaign())
  }

  tick(hung = false): void {
    if (this.#state !== 'live') return
    this.#links.muted = hung && this.leading
    this.#reads.tick()
    if (hung) return
    this.#snapshots?.sender.tick()
    this.#input(() => this.#skippedTick.tick())
    this.#rollbackGuard.tick(this.#core.status)
    this.#stepDown.tick()
  }

  skipNextTick(): boolean {
    return this.#state === 'live' && this.#core.idle && !this.#reads.waiting && this.#skippedTick.skip()
  }

  append(drafts: readonly Draft[]): LogIndex {
    if (!this.leading) throw new Error('only a leader can append')
    const first = logIndex(this.#lastIndex + 1)
    const entries = entriesFromDrafts(drafts, this.#leadership.term, first, this.#lastTimeMs)
    this.#lastIndex = logIndex(this.#lastIndex + entries.length)
    this.#lastTimeMs = entries.at(-1)?.timeMs ?? this.#lastTimeMs
    this.#unwritten = true
    this.#input(() => this.#core.propose(entries))
    return first
  }

  flush(): void {
    this.#flushRequested = true
    this.#input(() => {})
  }

  send(to: PeerId, message: Forward): boolean {
    return this.#links.forward(to, message)
  }

  dialError(peer: PeerId): string | undefined {
    return this.#links.dialError(peer)
  }

  readBarrier(): Promise<void> {
    if (this.#state !== 'live') return Promise.reject(new ProtocolError('NO_QUORUM', 'this member is not serving'))
    return this.#reads.barrier()
  }

  async currentSnapshot(): Promise<OutgoingSnapshot> {
    await this.readBarrier()
    return snapshotThrough(this.#appliedIndex, this.#store, () => this.#checkpoint())
  }

  trim(through: LogIndex): void {
    const first = logIndex(through + 1)
    // The store may trim less: it keeps the entries that follow a snapshot in transfer, for its receiver.
    const begin = this.#store.stageTrimLog(first)
    this.#input(() => this.#core.trimmed(begin))
  }

  transferLeadership(to: PeerId | null, eligible: (peer: PeerId) => boolean = () => true): boolean {
    const target = this.leading ? (to ?? chooseSuccessor(this.#core.status, eligible)) : null
    if (target === null) return false
    this.#links.barrier()
    let started = false
    this.#input(() => {
      started = this.#core.transferLeadership(target)
      if (started) this.transfers++
    })
    return started
  }

  /** Waits for the flush in flight, and handles its completion. Safe to call twice. */
  async close(): Promise<void> {
    if (this.#state !== 'closed') await this.#flushes.waitForCurrent()
    this.#state = 'closed'
    this.#entryLoader.close()
    this.#commitNotifier?.close()
    this.#snapshots?.close()
    this.#reads.close()
    await this.#links.close()
  }

  get #configuration(): Configuration {
    return this.#listener?.configuration ?? initialConfiguration(this.#self, this.#options.seedPeers)
  }

  readonly #isClosed = (): boolean => this.#state === 'closed'

  /** Runs an input and processes its outputs. An exception means a broken invariant, so it is fatal. */
  #input(step: () => void): void {
    if (this.#state !== 'live') return
    try {
      this.#skippedTick.replayIfDue()
      step()
      this.#pump()
    } catch (error) {
      this.#fail(error instanceof Error ? error : new Error(String(error)))
    }
  }

  readonly #fail = (error: Error): void => {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#options.fatal(error)
  }

  #pump(): void {
    this.#pumpAgain = true
    if (this.#pumping) return
    this.#pumping = true
    try {
      while (this.#pumpAgain && this.#state === 'live') {
        this.#pumpAgain = false
        this.#core.defersCommitUpdates = this.#commitNotifier?.deferred ?? false
        this.#links.setFormat(this.#listener.format)
        this.#links.sendRaft(this.#core.takeMessages())
        this.#startFlush()
        this.#leadership.update(this.#core.status, this.#lastIndex === this.#core.status.lastIndex)
        if (this.#pumpAgain) continue
        this.#applyCommitted()
        this.#notifyReady()
        this.#entryLoader.start(this.#core.takeFetches())
        this.#snapshots?.sender.start(this.#core.takeSnapshots())
        this.#reads.onReadStates(this.#core.takeReads())
      }
    } finally {
      this.#pumping = false
    }
  }

  #startFlush(): void {
    if (this.#flushes.busy || this.#installing) return
    const write = this.#core.takeWrite()
    if (write === null && !this.#flushRequested) return
    this.#listener.beforeFlush()
    this.#flushRequested = this.#unwritten = false
    if (write !== null) this.#stage(write)
    // If nothing is staged, everything that the replies depend on is already durable.
    if (this.#store.staged) this.#flushes.start(write)
    else if (write !== null) this.#onWritten(write)
  }

  #stage({ entries, hardState }: Write<ReplicaEntry>): void {
    const last = entries.at(-1)
    if (hardState !== null) this.#store.stageHardState(hardState)
    if (last === undefined) return
    this.#store.stageEntries(entries)
    this.#lastIndex = last.index
    this.#lastTimeMs = last.timeMs
  }

  #onFlushed(write: Write<ReplicaEntry> | null): void {
    this.#input(() => {
      if (write !== null) this.#onWritten(write)
      this.#listener.onFlushed()
      // Start the next write before applying this one, unless this one is small and its replies can go out sooner.
      this.#readyDue = true
      if (countCommands(write?.entries ?? []) > LOG_LIMITS.smallWriteCommands) this.#notifyReady()
    })
  }

  #notifyReady(): void {
    if (!this.#readyDue) return
    this.#readyDue = false
    if (this.ready) this.#listener.onReady()
  }

  #onWritten(write: Write<ReplicaEntry>): void {
    this.#core.written()
    this.#links.sendRaft(write.replies)
    this.#pumpAgain = true
  }

  /** Applies one time slice of committed entries, so that the member stays responsive during catch-up. */
  #applyCommitted(): void {
    if (this.#installing || (this.#timeSlicer.sleeping && !this.leading)) return
    const startedMs = this.#options.clock.monotonicMs()
    const entries = this.#core.takeCommitted(LOG_LIMITS.applyBytes)
    if (entries.length === 0) return
    this.#commitNotifier?.onCommitted(entries)
    for (const entry of entries) {
      if (this.#state !== 'live') return
      this.#listener.apply(entry)
      this.#appliedIndex = entry.index
      if (entry.reconfigures) {
        this.#core.reconfigured(this.#configuration)
        // Send removed members the commit index before their links are closed.
        this.#links.sendRaft(this.#core.takeMessages())
        this.#links.setPeers(this.#self, this.#configuration)
      }
      releaseCommands(entry)
    }
    this.#core.applied(this.#appliedIndex)
    this.#reads.onApplied()
    const { backlog } = this.#core
    if (backlog === 0) this.#pumpAgain = true
    else if (this.leading || backlog < LOG_LIMITS.catchUpEntries) this.#timeSlicer.yield()
    else this.#timeSlicer.sleep(this.#options.clock.monotonicMs() - startedMs)
  }

  #onLinkChange(peer: PeerId, change: 'up' | 'down' | 'writable'): void {
    if (change === 'up') this.#core.linkUp(peer)
    if (change === 'down') this.#core.linkDown(peer)
    if (change === 'down') this.#snapshots?.linkDown(peer)
    this.#listener.onLinkChange(peer, change)
  }

  /** Resolves once the currently applied state is on disk, unless a snapshot is being installed. */
  #checkpoint(): Promise<void> {
    return this.#flushes.stageAndWait(() => {
      this.#listener.checkpoint()
      this.flush()
    })
  }

  #createSnapshots(listener: LogListener): Snapshots {
    const { store, clock, telemetry } = this.#options
    return new Snapshots({
      store,
      clock,
      telemetry,
      listener,
      send: (to, bytes) => this.#links.sendBulk(to, bytes),
      checkpoint: () => this.#checkpoint(),
      isNeeded: ({ index, term }) => this.#state === 'live' && this.#core.needsSnapshot(index, term),
      pause: async () => {
        this.#installing = true
        await this.#flushes.waitForCurrent()
      },
      resume: (installed, head) => this.#resume(installed, head),
      failed: (to) => this.#input(() => this.#core.snapshotFailed(to)),
      onCorruption: (error) => this.#stepDown.onCorruption(error),
    })
  }

  #resume(installed: Recovered | null, { index, term }: SnapshotHead): void {
    this.#installing = false
    this.#input(() => {
      this.#listener.onSnapshotInstalled(installed)
      if (installed === null) return
      this.#appliedIndex = this.#lastIndex = index
      this.#lastTimeMs = installed.lastTimeMs
      this.#core.restored(index, term, this.#configuration)
      this.#links.setPeers(this.#self, this.#configuration)
      this.#reads.onApplied()
    })
  }
}

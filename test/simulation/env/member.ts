/**
 * A simulated member: the real state machine, store, log and replica, wired as in a server, on a simulated disk and
 * clock. The hardware outlives the process, which can crash at any side effect and restart from what is on disk.
 */
import { memberOf, type PeerId, peerIdOf } from '@leasehold/protocol'
import { type LogListener, RaftLog, type ReplicatedLog } from '@leasehold/server/log'
import { bootstrapEntry, type MachineLimits } from '@leasehold/server/machine'
import { silent, type Telemetry, type Transport } from '@leasehold/server/ports'
import { createQuotas } from '@leasehold/server/quota'
import { createReplica, type Replica } from '@leasehold/server/replica'
import { bootstrapDirectory, openStore, StorageError, type Store } from '@leasehold/server/storage'
import type { VirtualNetwork } from '../../support/virtual-network.js'
import { type Ledger, WatchedMachine } from '../checkers/committed-log.js'
import { Durable, tampered } from '../checkers/durable.js'
import type { Reigns } from '../checkers/election-safety.js'
import type { Claims } from '../checkers/invariant.js'
import type { FaultKind } from '../nemesis/fault-kinds.js'
import type { Plan } from '../plan.js'
import { Oscillator, ProcessClock } from './clocks.js'
import type { Host } from './connection.js'
import { SimulatedDisk } from './disk.js'
import { Dice } from './prng.js'
import { Process } from './process.js'
import type { Scheduler } from './scheduler.js'
import type { Trace } from './trace.js'

export const addressOf = (peer: PeerId): string => `${memberOf(peer)}:1`

const addressesOf = (peers: readonly PeerId[]) => Object.fromEntries(peers.map((peer) => [peer, addressOf(peer)]))

const founding = (peers: readonly PeerId[]) =>
  bootstrapEntry({ voters: peers, outgoing: [], learners: [], addresses: addressesOf(peers) })

/** The event that a member logs when it cannot read data that its peers need. */
const OWN_DAMAGE = 'own data damaged'

export interface MemberParts {
  readonly scheduler: Scheduler
  readonly trace: Trace
  readonly claims: Claims
  readonly ledger: Ledger
  readonly reigns: Reigns
  readonly plan: Plan
  readonly limits: MachineLimits
  readonly network: VirtualNetwork
  readonly count: (kind: FaultKind) => void
  /** Called when the member is elected, before it acts as leader. */
  readonly leads: (member: Member) => void
  /** Called when the member finds its own data corrupt and starts trying to transfer leadership. */
  readonly resigns: (member: Member) => void
  /** Durable state of every data directory, including wiped ones. */
  readonly durables: Map<PeerId, Durable>
}

export class Member {
  readonly name: string
  /** Changes when the data directory is replaced. */
  peer: PeerId
  readonly disk: SimulatedDisk
  durable = new Durable()
  readonly oscillator: Oscillator
  process: Process | null = null
  store: Store | null = null
  machine: WatchedMachine | null = null
  log: ReplicatedLog | null = null
  /** The client-facing interface. Null while the member is not serving. */
  host: Host | null = null
  /** Undoes injected disk damage. Null if the disk is undamaged. */
  repair: (() => void) | null = null
  /** The disk lost acknowledged writes, so the member must refuse to start. */
  mustRefuse = false
  /** The store's flush count when it was opened. */
  #flushesBefore = 0
  /** The storage error that prevented the last start. */
  refusal: string | null = null
  #directories = 1
  #seedPeers: Readonly<Record<PeerId, string>> = {}
  readonly #parts: MemberParts
  readonly #dice: Dice
  /** A separate generator for quotas, so that they do not affect the other random choices of a seed. */
  readonly #chances: Dice
  readonly #ended: (member: Member) => void

  /** `onExit` is called whenever a process exits or refuses to start. */
  constructor(name: string, parts: MemberParts, dice: Dice, ended: (member: Member) => void) {
    this.name = name
    this.peer = peerIdOf(name, this.#directoryId)
    this.#parts = parts
    this.#dice = dice
    this.#chances = new Dice(name.charCodeAt(1))
    this.#ended = ended
    parts.durables.set(this.peer, this.durable)
    this.disk = new SimulatedDisk(this.durable, dice.fork())
    this.oscillator = new Oscillator(parts.scheduler, dice.fork())
  }

  get #directoryId(): string {
    return `d${this.#directories}-${this.name}`
  }

  /** Initializes the data directory with the bootstrap entry, which is the same on all members. */
  async form(peers: readonly PeerId[]): Promise<void> {
    this.#seedPeers = addressesOf(peers)
    await bootstrapDirectory(this.disk.memory, this.#identity, founding(peers))
    this.durable.formed()
  }

  /** Replaces the disk. The new directory has a new identity, which a configuration change must add to the cluster. */
  async wipe(others: readonly PeerId[]): Promise<void> {
    this.crash('its disk is lost')
    this.mend()
    this.#directories++
    this.peer = peerIdOf(this.name, this.#directoryId)
    this.#seedPeers = addressesOf(others)
    this.durable = new Durable()
    this.#parts.durables.set(this.peer, this.durable)
    this.disk.wipe(this.durable)
    await bootstrapDirectory(this.disk.memory, this.#identity)
  }

  get #identity() {
    return { clusterId: 'cluster', memberId: this.name, directoryId: this.#directoryId }
  }

  /** Whether this directory is not a voter in the committed configuration. */
  get outsider(): boolean {
    return !this.#parts.reigns.votes(this.peer)
  }

  /**
 * Whether the sidecar file is up to date with the volume. After a crash it may lag until the new process first flushes,
 * and a lost log tail is undetectable in that window.
   */
  get witnessed(): boolean {
    return this.store !== null && this.store.flushes > this.#flushesBefore
  }

  get alive(): boolean {
    return this.process !== null
  }

  start(): void {
    if (this.process !== null) return
    this.#note('start')
    const process = new Process(this.#parts.scheduler, () => this.crash('within'))
    this.process = process
    this.refusal = null
    this.disk.attach(process)
    this.#run(process).catch((error: unknown) => this.#failed(process, error))
  }

  /** Undoes injected disk damage. */
  mend(): void {
    this.repair?.()
    this.repair = null
    this.mustRefuse = false
  }

  /** Suspends the process, like SIGSTOP. */
  pause(): void {
    this.process?.pause()
    this.#parts.network.freeze(this.name)
  }
  resume(): void {
    this.#parts.network.thaw(this.name)
    this.process?.resume()
  }

  /** Kills the process. With `allKept`, all unsynced writes survive. */
  crash(how: string, allKept = false): void {
    const { process } = this
    if (process === null) return
    this.#note('crash', how)
    process.end()
    this.#parts.network.thaw(this.name)
    this.process = null
    this.host = null
    this.store = null
    this.machine = null
    this.log = null
    this.#parts.network.crash(this.name)
    this.disk.crash(this.#parts.count, allKept)
    this.#ended(this)
  }

  async #run(process: Process): Promise<void> {
    const { scheduler, plan, limits, ledger } = this.#parts
    const clock = new ProcessClock(process, this.oscillator, scheduler, this.#dice.fork())
    const fatal = (error: Error): void => {
      if (process.alive) this.crash(`fatal: ${error.message}`)
    }
    const freshMachine = () =>
      new WatchedMachine(this.name, ledger, limits, (applying) => {
        if (process.alive) this.machine = applying
        return process.alive
      })
    const machine = freshMachine()
    const opened = await openStore(this.disk.memory.mount(), { tables: machine.tables, fatal, memberId: this.name })
    if (!process.alive) return
    this.#parts.claims.hold(!this.mustRefuse, `${this.name} starts on a disk that lost acknowledged writes`)
    const store = this.durable.watch(opened, {
      staged: (entries) => this.#parts.reigns.staged(this.name, entries),
      installed: (last) => {
        this.#note('installed', String(last))
        this.#parts.count('snapshot installed')
        this.durable.installed(last, (index) => ledger.line(index)!.entry.term)
      },
    })
    this.store = store
    this.#flushesBefore = store.flushes
    this.machine = machine
    const own = { store, clock, random: this.#dice.fork(), telemetry: this.#telemetry, fatal }
    const seedPeers = this.#seedPeers
    const log = this.#watch(new RaftLog({ ...own, seedPeers, limits: plan.raft, transport: this.#transport(process) }))
    this.log = log
    const parts = { ...own, log, machine, freshMachine, memberId: this.name }
    const replica: Replica = await createReplica({ ...plan.replica, ...parts })
    if (!process.alive) return
    this.#note('serves')
    const desk = createQuotas({ replica, clock, random: this.#chances.fork(), telemetry: silent })
    this.host = { name: this.name, process, replica, desk, monotonicMs: () => clock.monotonicMs() }
  }

  /** Returns a transport on which each send is a possible crash point, or null in a cluster of one. */
  #transport(process: Process): Transport | null {
    const { network, plan } = this.#parts
    if (plan.members === 1) return null
    const transport = network.transport(this.peer)
    return tampered<Transport>(transport, {
      send: (to, channel, bytes) => process.effect() && transport.send(to, channel, bytes),
    })
  }

  /** Watches the log for reports of corruption. */
  readonly #telemetry: Telemetry = {
    ...silent,
    log: (_level, event) => {
      // Believe the report only if damage was injected.
      if (event !== OWN_DAMAGE || this.repair === null) return
      this.#note('resigns')
      this.#parts.resigns(this)
    },
  }

  /** Reports elections and timestamps to the election safety checker. */
  #watch(log: ReplicatedLog): ReplicatedLog {
    const { reigns } = this.#parts
    return tampered<ReplicatedLog>(log, {
      start: (follower) => log.start(this.#watchFollower(follower)),
      append: (drafts) => {
        const reign = log.status.term
        const first = log.append(drafts)
        for (const [at, { timeMs }] of drafts.entries()) reigns.stamped(this.peer, reign, first + at, timeMs)
        return first
      },
    })
  }

  #watchFollower(follower: LogListener): LogListener {
    const { reigns } = this.#parts
    return tampered<LogListener>(follower, {
      onLeading: (reign, baseMs) => {
        this.#note('leads', String(reign))
        reigns.leads(this.peer, reign)
        this.#parts.leads(this)
        follower.onLeading(reign, baseMs)
      },
    })
  }

  #failed(process: Process, error: unknown): void {
    if (!process.alive) return
    const why = error instanceof Error ? error.message : String(error)
    const refused = error instanceof StorageError
    const sound = this.repair === null && !this.disk.full
    this.#parts.claims.hold(!(refused && sound), `${this.name} rejects an undamaged disk: ${why}`)
    if (refused) this.refusal = why
    this.crash(`does not start: ${why}`)
  }

  #note(what: string, ...words: string[]): void {
    this.#parts.trace.note(this.#parts.scheduler.nowMs, what, this.name, ...words)
  }
}

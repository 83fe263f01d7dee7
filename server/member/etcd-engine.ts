/** Assembles the etcd engine from the real gRPC client and the peer port. Loaded only by a member that uses it. */
import { peerIdOf } from '@leasehold/protocol'
import { GrpcEtcd, type GrpcEtcdOptions } from '../log/etcd/index.js'
import { ETCD_LIMITS, EtcdSession, type SpaceOptions } from '../log/external/index.js'
import type { ReplicatedLog } from '../log/index.js'
import type { Machine } from '../machine/index.js'
import { type PeerListener, TcpTransport } from '../net/peers/index.js'
import { ETCD_UNUSABLE, type PeerPort, type Replica } from '../replica/index.js'
import type { Store } from '../storage/index.js'
import { createPeerPort, executeForwardedChange } from './change-forwarding.js'
import type { Engine, EngineOptions } from './engine.js'
import { type EtcdMemberOptions, joinEtcdCluster, openEtcdLog } from './etcd-lifecycle.js'

export interface EtcdSettings extends GrpcEtcdOptions, SpaceOptions {
  readonly prefix: string
  /** `--etcd-import`. */
  readonly mayImport?: boolean
}

const CATCHING_UP = 'connecting to etcd and catching up'
const STATUS_INTERVAL_MS = 200
const READY_POLL_MS = 10
/** A member that is not ready by then opens its API anyway, because status, metrics and backups are needed most then. */
const READY_MS_MAX = 5_000

export class EtcdEngine implements Engine {
  readonly #options: EtcdMemberOptions
  readonly #peerListener: PeerListener
  readonly #responder: EngineOptions['responder']
  readonly #stopStatus: () => void
  #log: ReplicatedLog | null = null
  #waitingFor = CATCHING_UP

  constructor(options: EngineOptions & { readonly peerListener: PeerListener }, settings: EtcdSettings) {
    const { peerListener, peering, random, responder, electionTimeoutMs } = options
    const { clock, telemetry } = peerListener
    const { prefix, timeoutMs = ETCD_LIMITS.timeoutMs } = settings
    const etcd = new GrpcEtcd({ ...settings, timeoutMs })
    const session = new EtcdSession({
      etcd,
      prefix,
      clock,
      random,
      telemetry,
      electionTimeoutMs,
      limits: { timeoutMs },
    })
    const onWaiting = (what: string): void => {
      if (what !== this.#waitingFor) telemetry.log('info', 'waiting for a cluster in etcd', { reason: what })
      this.#waitingFor = what
    }
    this.#options = { ...options, ...settings, session, address: peering.advertised, onWaiting }
    this.#peerListener = peerListener
    this.#responder = responder
    this.#stopStatus = clock.every(STATUS_INTERVAL_MS, () => responder.setStatus(...this.#startupStatus))
    // Until the member serves, nothing else keeps the process alive while etcd is unreachable.
    peerListener.keepAlive(true)
  }

  /** Over TLS, most callers get only the part before the colon. */
  get #startupStatus(): [status: string, cause?: 'etcdUnavailable'] {
    const problem = this.#log?.status.etcd?.problem ?? this.#options.session.problem
    if (problem !== null)
      return [`starting, but ${ETCD_UNUSABLE} (see this member's log): ${problem}`, 'etcdUnavailable']
    if (this.#waitingFor === CATCHING_UP) return [`starting: ${CATCHING_UP}`]
    return [`starting, and waiting for a cluster in etcd (see this member's log): ${this.#waitingFor}`]
  }

  bootstrapOrJoin(): Promise<void> {
    return joinEtcdCluster(this.#options)
  }

  async createLog(store: Store, machine: Machine): Promise<ReplicatedLog> {
    const { clusterId, memberId, directoryId } = store.recovered.identity
    const self = peerIdOf(memberId, directoryId)
    const { random } = this.#options
    await this.#responder.open()
    const transport = new TcpTransport({
      self,
      clusterId,
      peerListener: this.#peerListener,
      random,
      selfRegistering: true,
      // Otherwise a member of a retired cluster, which grants nothing, would stop the cluster restored from it on Raft.
      hasLeader: () => (this.#log?.status.leader ?? null) !== null,
    })
    this.#waitingFor = CATCHING_UP
    this.#log = await openEtcdLog(this.#options, store, machine, transport)
    return this.#log
  }

  peerPort(replica: Replica): PeerPort {
    return createPeerPort(this.#peerListener, replica)
  }

  async start(replica: Replica & { start(): Promise<void> }): Promise<void> {
    const peerListener = this.#peerListener
    peerListener.onQuery = (query) => executeForwardedChange(peerListener, replica, query)
    await replica.start()
  }

  async awaitReady(replica: Replica): Promise<void> {
    const { session } = this.#options
    const deadlineMs = session.clock.monotonicMs() + READY_MS_MAX
    while (replica.unreadyCause !== null && session.clock.monotonicMs() < deadlineMs) await session.sleep(READY_POLL_MS)
    const cause = replica.unreadyCause
    if (cause !== null)
      session.telemetry.log('warn', 'not ready yet', { reason: replica.status.etcd?.problem ?? cause })
    this.#stopStatus()
    this.#peerListener.keepAlive(false)
  }

  close(): void {
    this.#stopStatus()
  }

  release(): void {
    this.#options.session.close()
  }
}

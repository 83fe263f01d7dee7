/**
 * Takes a member from an empty directory to serving. It bootstraps or joins a cluster, creates the transport, answers
 * peer queries, and runs the second-cluster guard and `--auto-replace`. All I/O goes through ports.
 */
import { type Configuration, memberOf, type PeerId, peerIdOf, peersOf } from '@leasehold/protocol'
import type { Machine } from '../machine/index.js'
import {
  bootstrappedQueryHandler,
  checkName,
  checkObject,
  formatAddress,
  type PeerListener,
  parseAddress,
  parseQuery,
  TcpTransport,
} from '../peers/index.js'
import type { Disk, Random, Transport } from '../ports/index.js'
import {
  AutoReplacer,
  type ChangeOutcome,
  type ClusterChange,
  checkClusterChange,
  executeChange,
  type PeerPort,
  type Replica,
} from '../replica/index.js'
import { RESTORED_NONCE, type Store, wasRestored } from '../storage/index.js'
import {
  awaitMembership,
  bootstrapAlone,
  bootstrapWithPeers,
  type ClusterContext,
  probePeer,
  readFirstEntry,
} from './bootstrap.js'
import { forwardChange, isForwardedChange, toChangeResponse } from './change-forwarding.js'
import { type Peering, PeeringError } from './peering.js'
import { assertNoRecordedConflict, SecondClusterGuard } from './second-cluster-guard.js'

/** The settings of `serve` that govern joining and replacing. */
export interface LifecycleSettings {
  /** False: an empty directory always waits to be added (`--bootstrap never`). Default: true. */
  readonly mayBootstrap?: boolean
  /** As the leader, replace wiped voters without an operator. */
  readonly autoReplace?: boolean
}

export interface LifecycleOptions extends LifecycleSettings {
  readonly disk: Disk
  /** The open peer port; null if the server has none. */
  readonly peerListener: PeerListener | null
  readonly memberId: string
  readonly peering: Peering
  /** Peer connections use TLS. */
  readonly authenticated: boolean
  readonly random: Random
  /** Reports to clients why this member is not serving yet. */
  readonly responder: { setStatus(status: string): void; open(): Promise<void> }
  /** Ends the process. */
  readonly fatal: (error: Error) => void
}

/** The transport-related options of `RaftLog`. */
export interface LogTransport {
  readonly transport: Transport | null
  readonly seedPeers?: Readonly<Record<PeerId, string>>
}

/** Call `bootstrapOrJoin` (if the directory is empty), `createTransport` and `start`, in this order. */
export class MemberLifecycle {
  readonly #options: LifecycleOptions
  readonly #cluster: ClusterContext | null
  #replica: Replica | null = null
  #transport: TcpTransport | null = null
  #guard: SecondClusterGuard | null = null
  #autoReplacer: AutoReplacer | null = null

  constructor(options: LifecycleOptions) {
    this.#options = options
    const { peerListener, memberId, peering, random, responder, mayBootstrap = true } = options
    const members = new Map(peering.cluster.map(({ member, address }) => [member, formatAddress(address)]))
    members.set(memberId, peering.advertised)
    const onWaiting = (what: string): void => responder.setStatus(`forming: ${what}`)
    this.#cluster = peerListener && { peerListener, memberId, members, mayBootstrap, random, onWaiting }
  }

  /** Resolves once the empty directory is bootstrapped, with no timeout. Throws PeeringError if it never could be. */
  async bootstrapOrJoin(): Promise<void> {
    const { disk, memberId, peering, random, mayBootstrap } = this.#options
    if (this.#cluster !== null) return bootstrapWithPeers(disk, this.#cluster)
    if (mayBootstrap !== false) return bootstrapAlone(disk, memberId, peering.advertised, random)
    throw new PeeringError(
      'the directory is empty and --bootstrap is never, but no cluster can reach this member: give --cluster or --peer-listen',
    )
  }

  /** Waits until this directory may take part in the cluster. Throws PeeringError if it must not. */
  async createTransport(store: Store, machine: Machine): Promise<LogTransport> {
    const { disk, random, responder, fatal } = this.#options
    const context = this.#cluster
    const { clusterId, memberId, directoryId } = store.recovered.identity
    const self = peerIdOf(memberId, directoryId)
    await assertNoRecordedConflict(disk)
    const firstEntry = await readFirstEntry(store)
    // A snapshot replaces the machine, so prefer the replica's. Before the replay, only the first entry is known.
    const configuration = (): Configuration | null =>
      (this.#replica?.state ?? machine).configuration ?? firstEntry?.configuration ?? null
    const names = (): readonly PeerId[] => peersOf(configuration() ?? { voters: [], outgoing: [], learners: [] })
    if (context === null) {
      assertSoleMember(self, names())
      return { transport: null }
    }
    const { peerListener, members } = context
    const leader = (): PeerId | null => this.#replica?.leaderPeer ?? null
    const hasLeader = (): boolean => leader() !== null
    const facts = () => ({ clusterId, names: names(), founding: firstEntry?.bytes ?? null, hasLeader: hasLeader() })
    const answer = bootstrappedQueryHandler(self, facts)
    peerListener.onQuery = (query) => {
      if (isForwardedChange(query)) return this.#executeForwarded(query)
      const { peer, address } = parseQuery(query)
      if (address !== undefined) this.#autoReplacer?.announced(peer, address)
      return answer(query)
    }
    const isSoleVoter = (): boolean => configuration()?.voters.join() === self
    const restored = await wasRestored(disk)
    this.#guard = new SecondClusterGuard({ disk, context, self, clusterId, restored, isSoleVoter, fatal })
    const mayBeOutdated = (): boolean => ![self, leader()].every((peer) => peer !== null && names().includes(peer))
    const transport = new TcpTransport({
      self,
      clusterId,
      peerListener,
      random,
      listed: members,
      hasLeader,
      mayBeOutdated,
    })
    this.#transport = transport
    if (!names().includes(self)) {
      // The member was removed, or stopped while catching up. The members that it knows may all be gone.
      responder.setStatus('joining: waiting for a member whose configuration includes this directory')
      await responder.open()
      const seedPeers = await awaitMembership(self, clusterId, context)
      responder.setStatus('joining: catching up')
      return { transport, seedPeers }
    }
    if (machine.members.some(({ id, nonce }) => id === memberId && nonce === RESTORED_NONCE)) {
      responder.setStatus('starting: checking that the cluster from which this directory was restored is gone')
      await responder.open()
      await this.#guard.listen()
    }
    return { transport }
  }

  /** The peer operations that membership changes need; null without a peer port. */
  peerPort(replica: Replica): PeerPort | null {
    const context = this.#cluster
    if (context === null) return null
    const { peerListener, members } = context
    return {
      isAddress,
      async whoIsAt(address) {
        const answer = await probePeer(peerListener, replica.status.self, address)
        return answer && { peer: answer.peer, clusterId: answer.kind === 'formed' ? answer.facts.clusterId : null }
      },
      forward(leader: PeerId, change: ClusterChange, principal: string): Promise<ChangeOutcome> {
        const { self: peer, clusterId } = replica.status
        const known = [replica.state.configuration?.addresses[leader], members.get(memberOf(leader))]
        const addresses = [...new Set(known)].filter((address) => address !== undefined)
        return forwardChange(peerListener, leader, addresses, { peer, clusterId, principal, change })
      },
    }
  }

  /** Starts the replica and its monitors. Throws PeeringError if another cluster has claimed this member meanwhile. */
  async start(replica: Replica & { start(): Promise<void> }): Promise<void> {
    const { peerListener, autoReplace, authenticated } = this.#options
    this.#replica = replica
    // A replica that knows no peer address starts only after catching up. Until then, only the port holds the process.
    peerListener?.keepAlive(true)
    await replica.start().finally(() => peerListener?.keepAlive(false))
    await this.#guard?.start()
    const peers = this.peerPort(replica)
    if (autoReplace !== true || peerListener === null || peers === null) return
    const { clock, telemetry } = peerListener
    const silentMs = (peer: PeerId): number => this.#transport?.silentMs(peer) ?? 0
    this.#autoReplacer = new AutoReplacer({ replica, peers, clock, telemetry, authenticated, silentMs })
  }

  close(): void {
    this.#guard?.close()
    this.#autoReplacer?.close()
  }

  /** Throws, with nothing executed, unless this member is the leader and the sender is a member. */
  #executeForwarded(query: unknown): Promise<object> {
    const replica = this.#replica
    const fields = checkObject(query, 'ask')
    const from = checkName(fields.peer, 'peer')
    if (replica?.leads !== true) throw new Error(`${this.#options.memberId} is not the leader`)
    const { clusterId, peers } = replica.status
    if (fields.clusterId !== clusterId || !peers.some(({ peer }) => peer === from))
      throw new Error(`${from} is not a member of the cluster ${clusterId}`)
    const change = checkClusterChange(fields.change)
    const { clock, telemetry } = this.#cluster!.peerListener
    telemetry.log('info', 'cluster change forwarded', { from, principal: String(fields.principal), ...change })
    return toChangeResponse(executeChange({ replica, clock, peers: this.peerPort(replica)! }, change))
  }
}

/** A server without a peer port may only run a directory that is a whole cluster. */
function assertSoleMember(self: PeerId, names: readonly PeerId[]): void {
  if (names.length === 1 && names[0] === self) return
  const others = names.filter((peer) => peer !== self).map(memberOf)
  throw new PeeringError(
    `this directory belongs to a cluster with ${others.join(' and ') || 'other members'}: ` +
      'give this member a peer address with --peer-listen or --cluster',
  )
}

function isAddress(text: string): boolean {
  try {
    return parseAddress(text).port !== 0
  } catch {
    return false
  }
}

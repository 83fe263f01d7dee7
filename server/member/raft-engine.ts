/**
 * Takes a Raft member from an empty directory to serving. It bootstraps or joins a cluster, creates the transport,
 * answers peer queries, and runs the second-cluster guard and `--auto-replace`. All I/O goes through ports.
 */
import { type Configuration, memberOf, type PeerId, peerIdOf, peersOf } from '@leasehold/protocol'
import type { ReplicatedLog } from '../log/index.js'
import { RaftLog } from '../log/raft/index.js'
import type { Machine } from '../machine/index.js'
import { bootstrappedQueryHandler, formatAddress, parseQuery, TcpTransport } from '../net/peers/index.js'
import type { Transport } from '../ports/index.js'
import { AutoReplacer, type PeerPort, type Replica } from '../replica/index.js'
import { RESTORED_NONCE, type Store, wasRestored } from '../storage/index.js'
import {
  awaitMembership,
  bootstrapAlone,
  bootstrapWithPeers,
  type ClusterContext,
  readFirstEntry,
} from './bootstrap.js'
import { createPeerPort, executeForwardedChange, isForwardedChange } from './change-forwarding.js'
import type { Engine, EngineOptions } from './engine.js'
import { otherEngineError, readEngineMark } from './engine-file.js'
import { PeeringError } from './peering.js'
import { assertNoRecordedConflict, SecondClusterGuard } from './second-cluster-guard.js'

/** The transport-related options of `RaftLog`. */
interface LogTransport {
  readonly transport: Transport | null
  readonly seedPeers?: Readonly<Record<PeerId, string>>
}

export class RaftEngine implements Engine {
  readonly #options: EngineOptions
  readonly #cluster: ClusterContext | null
  #replica: Replica | null = null
  #transport: TcpTransport | null = null
  #guard: SecondClusterGuard | null = null
  #autoReplacer: AutoReplacer | null = null

  constructor(options: EngineOptions) {
    this.#options = options
    const { peerListener, memberId, peering, random, responder, mayBootstrap = true } = options
    const members = new Map(peering.cluster.map(({ member, address }) => [member, formatAddress(address)]))
    members.set(memberId, peering.advertised)
    const onWaiting = (what: string): void => responder.setStatus({ summary: 'forming', details: what })
    this.#cluster = peerListener && { peerListener, memberId, members, mayBootstrap, random, onWaiting }
  }

  /** Resolves once the empty directory is bootstrapped, with no timeout. Throws PeeringError if it never could be. */
  async bootstrapOrJoin(): Promise<void> {
    const { disk, memberId, peering, random, mayBootstrap } = this.#options
    if (this.#cluster !== null) return bootstrapWithPeers(disk, this.#cluster)
    if (mayBootstrap !== false) return bootstrapAlone(disk, memberId, peering.advertised, random)
    throw new PeeringError(
      'the directory is empty and --bootstrap is never, but no cluster can reach this member: give --postgres, --etcd, --cluster or --peer-listen. If this is a single server that has lost its data, run "leasehold restore". For its first start, omit --bootstrap never',
    )
  }

  async createLog(store: Store, machine: Machine): Promise<ReplicatedLog> {
    const { disk, clock, random, telemetry, fatal, electionTimeoutMs } = this.#options
    const mark = await readEngineMark(disk, store.recovered.identity.directoryId)
    if (mark.state !== 'unmarked') throw otherEngineError(mark)
    const links = await this.#createTransport(store, machine)
    return new RaftLog({ store, clock, random, telemetry, fatal, electionTimeoutMs, ...links })
  }

  /** Waits until this directory may take part in the cluster. Throws PeeringError if it must not. */
  async #createTransport(store: Store, machine: Machine): Promise<LogTransport> {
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
      const replica = this.#replica
      if (isForwardedChange(query)) return executeForwardedChange(peerListener, replica, query)
      const { peer, address } = parseQuery(query)
      if (address !== undefined) this.#autoReplacer?.announced(peer, address)
      return answer(query)
    }
    const isSoleVoter = (): boolean => configuration()?.voters.join() === self
    const restored = await wasRestored(disk)
    this.#guard = new SecondClusterGuard({ disk, context, self, clusterId, restored, names, isSoleVoter, fatal })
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
      responder.setStatus({
        summary: 'joining',
        details: 'waiting for a member whose configuration includes this directory',
      })
      await responder.open()
      const seedPeers = await awaitMembership(self, clusterId, context)
      responder.setStatus({ summary: 'joining', details: 'catching up' })
      return { transport, seedPeers }
    }
    if (machine.members.some(({ id, nonce }) => id === memberId && nonce === RESTORED_NONCE)) {
      responder.setStatus({
        summary: 'starting',
        details: 'checking that the cluster from which this directory was restored is gone',
      })
      await responder.open()
      await this.#guard.listen()
    }
    return { transport }
  }

  /** The peer operations that membership changes need; null without a peer port. */
  peerPort(replica: Replica): PeerPort | null {
    const context = this.#cluster
    return context && createPeerPort(context.peerListener, replica, context.members)
  }

  /** Starts the replica and its monitors. Throws PeeringError if another cluster has enlisted this member meanwhile. */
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

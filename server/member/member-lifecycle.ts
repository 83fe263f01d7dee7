/**
 * Takes a member from an empty directory to serving. It bootstraps or joins a cluster, creates the transport, answers
 * peer queries, and runs the second-cluster guard and `--auto-replace`. All I/O goes through ports.
 */
import { type Configuration, memberOf, type PeerId, peerIdOf, peersOf } from '@leasehold/protocol'
import type { Machine } from '../machine/index.js'
import { answerAsFormed, askOf, checkName, checkObject, type PeerListener, TcpTransport } from '../peers/index.js'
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
import { addressText, parseAddress } from './address.js'
import { askAt, formAlone, formTogether, foundingOf, introduction, type Together } from './bootstrap.js'
import { answerOfChange, forwardChange, isForwardedChange } from './change-forwarding.js'
import { type Peering, PeeringError } from './peering.js'
import { refuseSecondCluster, SecondClusterGuard } from './second-cluster-guard.js'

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
  readonly door: PeerListener | null
  readonly memberId: string
  readonly peering: Peering
  /** Peer connections use TLS. */
  readonly authenticated: boolean
  readonly random: Random
  /** Reports to clients why this member is not serving yet. */
  readonly lobby: { say(why: string): void; open(): Promise<void> }
  /** Ends the process. */
  readonly fatal: (error: Error) => void
}

/** The transport-related options of `RaftLog`. */
export interface Links {
  readonly transport: Transport | null
  readonly seedPeers?: Readonly<Record<PeerId, string>>
}

/** Call `bootstrapOrJoin` (if the directory is empty), `createTransport` and `start`, in this order. */
export class MemberLifecycle {
  readonly #options: LifecycleOptions
  readonly #cluster: Together | null
  #replica: Replica | null = null
  #transport: TcpTransport | null = null
  #guard: SecondClusterGuard | null = null
  #autoReplacer: AutoReplacer | null = null

  constructor(options: LifecycleOptions) {
    this.#options = options
    const { door, memberId, peering, random, lobby, mayBootstrap = true } = options
    const members = new Map(peering.cluster.map(({ member, address }) => [member, addressText(address)]))
    members.set(memberId, peering.advertised)
    const waiting = (what: string): void => lobby.say(`forming: ${what}`)
    this.#cluster = door && { door, memberId, members, mayBootstrap, random, waiting }
  }

  /** Resolves once the empty directory is bootstrapped, with no timeout. Throws PeeringError if it never could be. */
  async bootstrapOrJoin(): Promise<void> {
    const { disk, memberId, peering, random, mayBootstrap } = this.#options
    if (this.#cluster !== null) return formTogether(disk, this.#cluster)
    if (mayBootstrap !== false) return formAlone(disk, memberId, peering.advertised, random)
    throw new PeeringError(
      'the directory is empty and --bootstrap is never, but no cluster can reach this member: give --cluster or --peer-listen',
    )
  }

  /** Waits until this directory may take part in the cluster. Throws PeeringError if it must not. */
  async links(store: Store, machine: Machine): Promise<Links> {
    const { disk, random, lobby, fatal } = this.#options
    const together = this.#cluster
    const { clusterId, memberId, directoryId } = store.recovered.identity
    const self = peerIdOf(memberId, directoryId)
    await refuseSecondCluster(disk)
    const founding = await foundingOf(store)
    // A snapshot replaces the machine, so prefer the replica's. Before the replay, only the first entry is known.
    const configuration = (): Configuration | null =>
      (this.#replica?.state ?? machine).configuration ?? founding?.configuration ?? null
    const names = (): readonly PeerId[] => peersOf(configuration() ?? { voters: [], outgoing: [], learners: [] })
    if (together === null) {
      demandAlone(self, names())
      return { transport: null }
    }
    const { door, members } = together
    const leader = (): PeerId | null => this.#replica?.leaderPeer ?? null
    const hasLeader = (): boolean => leader() !== null
    const facts = () => ({ clusterId, names: names(), founding: founding?.bytes ?? null, hasLeader: hasLeader() })
    const answer = answerAsFormed(self, facts)
    door.answerAsk = (ask) => {
      if (isForwardedChange(ask)) return this.#executeForwarded(ask)
      const { peer, address } = askOf(ask)
      if (address !== undefined) this.#autoReplacer?.announced(peer, address)
      return answer(ask)
    }
    const isSoleVoter = (): boolean => configuration()?.voters.join() === self
    const restored = await wasRestored(disk)
    this.#guard = new SecondClusterGuard({ disk, together, self, clusterId, restored, isSoleVoter, fatal })
    const mayBeOutdated = (): boolean => ![self, leader()].every((peer) => peer !== null && names().includes(peer))
    const transport = new TcpTransport({ self, clusterId, door, random, listed: members, hasLeader, mayBeOutdated })
    this.#transport = transport
    if (!names().includes(self)) {
      // The member was removed, or stopped while catching up. The members that it knows may all be gone.
      lobby.say('joining: waiting for a member whose configuration includes this directory')
      await lobby.open()
      const seedPeers = await introduction(self, clusterId, together)
      lobby.say('joining: catching up')
      return { transport, seedPeers }
    }
    if (machine.members.some(({ id, nonce }) => id === memberId && nonce === RESTORED_NONCE)) {
      lobby.say('starting: checking that the cluster from which this directory was restored is gone')
      await lobby.open()
      await this.#guard.listen()
    }
    return { transport }
  }

  /** The peer operations that membership changes need; null without a peer port. */
  peerPort(replica: Replica): PeerPort | null {
    const together = this.#cluster
    if (together === null) return null
    const { door, members } = together
    return {
      isAddress,
      async whoIsAt(address) {
        const answer = await askAt(door, replica.status.self, address)
        return answer && { peer: answer.peer, clusterId: answer.kind === 'formed' ? answer.facts.clusterId : null }
      },
      forward(leader: PeerId, change: ClusterChange, principal: string): Promise<ChangeOutcome> {
        const { self: peer, clusterId } = replica.status
        const known = [replica.state.configuration?.addresses[leader], members.get(memberOf(leader))]
        const addresses = [...new Set(known)].filter((address) => address !== undefined)
        return forwardChange(door, leader, addresses, { peer, clusterId, principal, change })
      },
    }
  }

  /** Starts the replica and its monitors. Throws PeeringError if another cluster has claimed this member meanwhile. */
  async start(replica: Replica & { start(): Promise<void> }): Promise<void> {
    const { door, autoReplace, authenticated } = this.#options
    this.#replica = replica
    // A replica that knows no peer address starts only after catching up. Until then, only the port holds the process.
    door?.keepAlive(true)
    await replica.start().finally(() => door?.keepAlive(false))
    await this.#guard?.start()
    const peers = this.peerPort(replica)
    if (autoReplace !== true || door === null || peers === null) return
    const { clock, telemetry } = door
    const silentMs = (peer: PeerId): number => this.#transport?.silentMs(peer) ?? 0
    this.#autoReplacer = new AutoReplacer({ replica, peers, clock, telemetry, authenticated, silentMs })
  }

  close(): void {
    this.#guard?.close()
    this.#autoReplacer?.close()
  }

  /** Throws, with nothing executed, unless this member is the leader and the sender is a member. */
  #executeForwarded(ask: unknown): Promise<object> {
    const replica = this.#replica
    const fields = checkObject(ask, 'ask')
    const from = checkName(fields.peer, 'peer')
    if (replica?.leads !== true) throw new Error(`${this.#options.memberId} is not the leader`)
    const { clusterId, peers } = replica.status
    if (fields.clusterId !== clusterId || !peers.some(({ peer }) => peer === from))
      throw new Error(`${from} is not a member of the cluster ${clusterId}`)
    const change = checkClusterChange(fields.change)
    const { clock, telemetry } = this.#cluster!.door
    telemetry.log('info', 'cluster change forwarded', { from, principal: String(fields.principal), ...change })
    return answerOfChange(executeChange({ replica, clock, peers: this.peerPort(replica)! }, change))
  }
}

/** A server without a peer port may only run a directory that is a whole cluster. */
function demandAlone(self: PeerId, names: readonly PeerId[]): void {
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

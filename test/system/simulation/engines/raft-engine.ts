/** Built-in Raft in a simulation: members start from identical bootstrap entries, and a quorum of them must be up. */
import { type PeerId, peerIdOf } from '@leasehold/protocol'
import { bootstrapEntry } from '@leasehold/server/machine'
import { RaftLog } from '@leasehold/server/raft-log'
import { bootstrapDirectory, openStore, type Store } from '@leasehold/server/storage'
import { DurableState } from '../checkers/durable.js'
import { ElectionSafetyChecker, hasQuorum } from '../checkers/election-safety.js'
import { RATE_ERROR } from '../env/clocks.js'
import type { Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'
import type { EngineFaults, FaultContext } from '../nemesis/nemesis.js'
import { RaftFaults } from '../nemesis/raft-faults.js'
import { addressOf, type Engine, type EngineDeps, type IsStable, type ProcessContext, type Startup } from './engine.js'

const addressesOf = (peers: readonly PeerId[]) => Object.fromEntries(peers.map((peer) => [peer, addressOf(peer)]))

interface Directory {
  /** 1 for a member's first directory. */
  readonly number: number
  readonly durable: DurableState
  readonly seedPeers: Readonly<Record<PeerId, string>>
}

export class RaftEngine implements Engine {
  readonly checker: ElectionSafetyChecker
  /** A response may be in flight for 600 ms, and then counts as recent for ten ticks of 30 ms, each up to 12 ms late. */
  readonly stepDownMs = (600 + 10 * (30 + 12) + 60) / (1 - RATE_ERROR)
  readonly quietMs = 600
  readonly eventsKept = Number.POSITIVE_INFINITY
  readonly #deps: EngineDeps
  /** Every data directory, including wiped ones. */
  readonly #directories = new Map<PeerId, Directory>()

  constructor(deps: EngineDeps) {
    this.#deps = deps
    const durableOf = (peer: PeerId) => this.#directories.get(peer)!.durable
    this.checker = new ElectionSafetyChecker(deps.invariants, deps.leadership, durableOf)
  }

  async bootstrap(): Promise<void> {
    const { members, leadership } = this.#deps
    const voters = members.map(({ name }) => peerIdOf(name, identityOf(name, 1).directoryId))
    const configuration = { voters, outgoing: [], learners: [], addresses: addressesOf(voters) }
    leadership.recordConfiguration(configuration, 0)
    for (const member of members) this.#addDirectory(member, 1, voters).recordBootstrap()
    for (const { disk, name } of members)
      await bootstrapDirectory(disk.memory, identityOf(name, 1), bootstrapEntry(configuration))
  }

  startup(member: Member, { machine, clock, telemetry, fatal, createTransport }: ProcessContext): Startup {
    const { plan } = this.#deps
    return {
      openStore: () => openStore(member.disk.memory.mount(), { tables: machine.tables, fatal, memberId: member.name }),
      createLog: async (opened, random) => {
        const { durable, seedPeers } = this.#directories.get(member.peer)!
        const store = this.#watch(opened, member, durable)
        const transport = plan.members === 1 ? null : createTransport()
        const settings = { seedPeers, limits: plan.raft, electionTimeoutMs: plan.electionTimeoutMs }
        const log = new RaftLog({ ...settings, store, clock, random, telemetry, fatal, transport })
        return { store, log }
      },
    }
  }

  onExit(): void {}

  slowDownWrites(ms: number): void {
    for (const { disk } of this.#deps.members) disk.latencyMs = ms / 2
  }

  isExcluded({ peer }: Member): boolean {
    return !this.#deps.leadership.configurations[0]!.voters.includes(peer)
  }

  mayCommit(): boolean {
    const { members, leadership } = this.#deps
    const up = (peer: PeerId) => members.some((one) => one.peer === peer && one.running)
    return leadership.configurations.some((one) => hasQuorum(one, up))
  }

  commitsPromptly(leader: Member, stable: readonly Member[], isStable: IsStable): boolean {
    const { members, network, leadership } = this.#deps
    const reached = new Set<PeerId>([leader.peer])
    for (const other of members) {
      if (other === leader) continue
      const linked = isStable(`${leader.peer} ${other.peer}`, network.isConnected(leader.peer, other.peer))
      if (linked && stable.includes(other)) reached.add(other.peer)
    }
    return hasQuorum(leadership.configurations[0]!, (peer) => reached.has(peer))
  }

  createFaults(context: FaultContext, rng: Prng): EngineFaults {
    return new RaftFaults(context, this, rng)
  }

  checkConverged(): void {}

  /** Replaces a member's disk. The new directory has a new identity, which a configuration change must add. */
  async replaceDirectory(member: Member): Promise<void> {
    const number = this.#directories.get(member.peer)!.number + 1
    const others = this.#deps.members.flatMap((other) => (other === member ? [] : [other.peer]))
    member.wipe()
    this.#addDirectory(member, number, others)
    await bootstrapDirectory(member.disk.memory, identityOf(member.name, number))
  }

  #addDirectory(member: Member, number: number, seeds: readonly PeerId[]): DurableState {
    const durable = new DurableState()
    member.peer = peerIdOf(member.name, identityOf(member.name, number).directoryId)
    member.disk.observer = durable
    this.#directories.set(member.peer, { number, durable, seedPeers: addressesOf(seeds) })
    return durable
  }

  #watch(store: Store, member: Member, durable: DurableState): Store {
    const { committedLog, count } = this.#deps
    return durable.watch(store, {
      onStaged: (entries) => this.checker.checkStaged(member.name, entries),
      onInstalled: (last) => {
        member.note('snapshot installed', String(last))
        count('snapshot installed')
        durable.recordSnapshot(last, (index) => committedLog.at(index)!.entry.term)
      },
    })
  }
}

function identityOf(memberId: string, directory: number) {
  return { clusterId: 'cluster', memberId, directoryId: `d${directory}-${memberId}` }
}

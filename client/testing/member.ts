/** Assembles a member from the real state machine, log, store, replica and services, on an in-memory disk. */
import type { ReplicatedLog } from '@leasehold/server/log'
import { Machine } from '@leasehold/server/machine'
import { silent } from '@leasehold/server/ports'
import { RaftLog } from '@leasehold/server/raft-log'
import { createReplica, type Replica } from '@leasehold/server/replica'
import { createServices, type Services } from '@leasehold/server/services'
import type { Socket, SocketHandle } from '@leasehold/server/session'
import { type MemoryDisk, openStore, type Store } from '@leasehold/server/storage'
import type { TestMachine } from './machine.js'
import type { Acceptor } from './network.js'
import type { SeededRandom } from './random.js'

export const MEMBER_ID = 'm1'

/** Wrappers that inject faults into a member, so that a simulation can show that it detects them. */
export interface FaultInjection {
  /** Wraps the member's replicated log. */
  readonly log?: ((log: ReplicatedLog) => ReplicatedLog) | undefined
  /** Wraps the member's replica. */
  readonly replica?: ((replica: Replica) => Replica) | undefined
}

/** The member of an in-memory cluster. */
export class TestMember implements Acceptor {
  /** The member's machine, on which a test can stall it or shift its clock. */
  readonly machine: TestMachine
  /** Internal. */
  readonly replica: Replica
  readonly #store: Store
  readonly #services: Services

  private constructor(machine: TestMachine, store: Store, replica: Replica, services: Services) {
    this.machine = machine
    this.replica = replica
    this.#store = store
    this.#services = services
  }

  /**
   * Internal: starts a member and resolves once it is serving. `fatal` receives errors that would terminate a real
   * member. Cluster time, which stops while a cluster is down, resumes `skippedMs` later. `jumpedMs` returns the total
   * of its clock's later jumps that are no stalls, and so count as cluster time.
   */
  static async start(
    disk: MemoryDisk,
    machine: TestMachine,
    random: SeededRandom,
    fatal: (error: Error) => void,
    faults: FaultInjection = {},
    skippedMs = 0,
    jumpedMs = () => 0,
  ): Promise<TestMember> {
    const state = new Machine()
    const store = await openStore(disk, { tables: state.tables, fatal, memberId: MEMBER_ID })
    // A leader counts cluster time from the end of its log.
    Object.assign(store.recovered, { lastTimeMs: store.recovered.lastTimeMs + skippedMs })
    const shared = { clock: machine, random, telemetry: silent, memberId: MEMBER_ID }
    const raftLog = new RaftLog({ store, transport: null, fatal, ...shared })
    const log = faults.log?.(raftLog) ?? raftLog
    const realReplica = await createReplica({
      log,
      store,
      machine: state,
      fatal,
      tokensFromOne: true,
      skippedMs: jumpedMs,
      ...shared,
    })
    const replica = faults.replica?.(realReplica) ?? realReplica
    const services = createServices({ replica, disk, ...shared })
    await services.load()
    return new TestMember(machine, store, replica, services)
  }

  /** Internal: accepts a connection. */
  accept(socket: Socket): SocketHandle {
    return this.#services.sessions.accept(socket)
  }

  /** Shuts down gracefully: accepted requests are completed and persisted. */
  async close(): Promise<void> {
    await this.#services.close()
    await this.replica.close()
    await this.#store.close()
  }
}

// esbuild renames a class that refers to itself.
Object.defineProperty(TestMember, 'name', { value: 'TestMember' })

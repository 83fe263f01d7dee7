/** A real replica on an in-memory disk and a virtual clock, which tests can crash and restart. */
import type { ClientCommand, Reply } from '@leasehold/protocol'
import { QUEUED } from '@leasehold/protocol'
import { RaftLog } from '@leasehold/server/log'
import { Machine } from '@leasehold/server/machine'
import { silent, type Telemetry } from '@leasehold/server/ports'
import { createReplica, type Recipient, type Replica, type ReplicaOptions } from '@leasehold/server/replica'
import { bootstrapDirectory, MemoryDisk, openStore, type Store } from '@leasehold/server/storage'
import { realRandom } from './real.js'
import { VirtualClock } from './virtual-clock.js'

const NEVER = Number.POSITIVE_INFINITY

/** A `Recipient` that records replies and resolves a promise for each request. */
export class Inbox implements Recipient {
  readonly replies: { readonly id: number; readonly attempt: number; readonly reply: Reply }[] = []
  flushes = 0
  #nextId = 1
  readonly #first = new Map<number, (reply: Reply) => void>()
  readonly #last = new Map<number, (reply: Reply) => void>()

  reply(id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    const reply = { code, fields }
    this.replies.push({ id, attempt, reply })
    this.#first.get(id)?.(reply)
    if (code !== QUEUED) this.#last.get(id)?.(reply)
  }
  flush(): void {
    this.flushes++
  }

  submit(replica: Replica, command: ClientCommand, attempt = 1, deadlineMs = NEVER) {
    const id = this.#nextId++
    const first = new Promise<Reply>((resolve) => this.#first.set(id, resolve))
    const last = new Promise<Reply>((resolve) => this.#last.set(id, resolve))
    replica.submit(command, this, id, attempt, deadlineMs)
    return { id, first, last }
  }
}

export interface ReplicaFixtureOptions
  extends Partial<Omit<ReplicaOptions, 'log' | 'store' | 'machine' | 'clock' | 'random'>> {
  readonly telemetry?: Telemetry
}

/** One member. Its disk and clock survive restarts. */
export class ReplicaFixture {
  readonly disk = new MemoryDisk()
  readonly clock = new VirtualClock()
  readonly fatals: Error[] = []
  replica!: Replica
  machine!: Machine
  store!: Store
  readonly #options: ReplicaFixtureOptions

  constructor(options: ReplicaFixtureOptions = {}) {
    this.#options = options
  }

  static async serving(options: ReplicaFixtureOptions = {}): Promise<ReplicaFixture> {
    const fixture = new ReplicaFixture(options)
    await bootstrapDirectory(fixture.disk, { clusterId: 'cluster', memberId: 'n1', directoryId: 'd1' })
    await fixture.start()
    return fixture
  }

  /** Starts the replica from the current disk contents. */
  async start(): Promise<void> {
    const { clock, disk } = this
    const telemetry = this.#options.telemetry ?? silent
    const fatal = (error: Error) => void this.fatals.push(error)
    this.machine = new Machine()
    this.store = await openStore(disk, { tables: this.machine.tables, fatal, memberId: 'n1' })
    const random = realRandom
    const log = new RaftLog({ store: this.store, transport: null, clock, random, telemetry, fatal })
    const deps = { log, store: this.store, machine: this.machine, clock, random }
    const starting = createReplica({ memberId: 'n1', fatal, ...this.#options, telemetry, ...deps })
    let started = false
    starting.then(
      () => (started = true),
      () => (started = true),
    )
    while (!started) await clock.settle()
    this.replica = await starting
  }

  /** Simulates a crash. Only synced writes survive. */
  async crash(): Promise<void> {
    this.disk.crash()
    this.clock.stopAll()
    await this.clock.settle()
  }

  async restart(): Promise<void> {
    await this.crash()
    await this.start()
  }

  async close(): Promise<void> {
    const closing = this.replica.close()
    await this.clock.settle()
    await closing
  }
}

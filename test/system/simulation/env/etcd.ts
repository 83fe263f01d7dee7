/**
 * The etcd of a simulation: the model, and each process's connection to it. Sending a request is a possible crash
 * point, replies wait while the process is paused, and faults are keyed by member name, so they outlive processes.
 */
import type { Etcd, Transaction, WatchListener } from '@leasehold/server/ports'
import { EtcdModel, type Fate, type ModelClient, type Outage } from '../../../server/log/external/model/index.js'
import { withOverrides } from '../checkers/durable.js'
import type { FaultKind } from '../nemesis/fault-kinds.js'
import type { Prng } from './prng.js'
import type { Process } from './process.js'
import type { Scheduler } from './scheduler.js'

/** The one-way latency of a healthy etcd. */
export const LATENCY_MS = [0.2, 1.5] as const
/** The highest one-way latency of a slow etcd. */
export const LATENCY_MS_MAX = 400
/** The longest time after which a request is still executed. */
export const LATE_MS_MAX = 4_000

/** Decides what happens to a member's transaction. */
export type Interceptor = (member: string, transaction: Transaction) => Fate | Promise<unknown>

interface Connection {
  readonly client: ModelClient
  watching: boolean
}

export class SimulatedEtcd {
  readonly model: EtcdModel
  intercept: Interceptor = () => 'normal'
  /** The number of active faults that may delay any member's requests. */
  degradations = 0
  readonly #count: (kind: FaultKind) => void
  readonly #connections = new Map<string, Connection>()
  readonly #outages = new Map<string, Outage>()

  constructor({ scheduler, count }: { scheduler: Scheduler; count: (kind: FaultKind) => void }, rng: Prng) {
    this.#count = count
    this.model = new EtcdModel({ timers: scheduler, random: rng })
    this.model.faults.latencyMs = LATENCY_MS
    this.model.faults.lateMsMax = LATE_MS_MAX
  }

  connect(member: string, process: Process): Etcd {
    const deliver = (task: () => void): void => {
      if (process.paused) process.after(0, task)
      else if (process.alive) task()
    }
    const client = this.model.connect({ name: member, deliver })
    const connection: Connection = { client, watching: false }
    client.outage = this.#outages.get(member) ?? null
    client.intercept = (transaction) => this.intercept(member, transaction)
    this.#connections.set(member, connection)
    return withOverrides<Etcd>(client, {
      transact: (transaction) => (process.effect() ? client.transact(transaction) : new Promise(() => {})),
      watch: (range, revision, listener) => {
        connection.watching = true
        const cancel = client.watch(range, revision, this.#observe(connection, revision, listener))
        return () => {
          connection.watching = false
          cancel()
        }
      },
    })
  }

  /** Requests that were sent are still executed. */
  disconnect(member: string): void {
    this.#connections.get(member)?.client.close()
    this.#connections.delete(member)
  }

  /** The member's client, if it has a watch open. */
  watcher(member: string): ModelClient | null {
    const connection = this.#connections.get(member)
    return connection?.watching ? connection.client : null
  }

  /** Cuts a member off from etcd. Returns an undo function, or null if it is already cut off. */
  cutOff(member: string, outage: NonNullable<Outage>): (() => void) | null {
    if (this.#outages.get(member)) return null
    this.#setOutage(member, outage)
    return () => this.#setOutage(member, null)
  }

  isReachable(member: string): boolean {
    return this.model.outage === null && !this.#outages.get(member)
  }

  isHealthy(member: string): boolean {
    return this.isReachable(member) && this.degradations === 0
  }

  #setOutage(member: string, outage: Outage): void {
    this.#outages.set(member, outage)
    const connection = this.#connections.get(member)
    if (connection !== undefined) connection.client.outage = outage
  }

  #observe(connection: Connection, revision: number, listener: WatchListener): WatchListener {
    let nextRevision = revision
    return {
      puts: (header, puts) => {
        nextRevision = header.revision + 1
        listener.puts(header, puts)
      },
      ended: () => {
        connection.watching = false
        if (nextRevision < this.model.compactedRevision) this.#count('watch compacted')
        listener.ended()
      },
    }
  }
}

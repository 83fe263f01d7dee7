/** A test cluster on the etcd model. */
import { Keys } from '@leasehold/server/etcd'
import type { KeyRange, Transaction } from '@leasehold/server/ports'
import type { ReplicaOptions } from '@leasehold/server/replica'
import type { Test } from 'tap'
import { EtcdModel, type ModelClient } from '../model/index.js'
import { Cluster, type ClusterOptions, type Member } from './cluster.js'
import { type EtcdSetup, etcdEngine } from './engines.js'

export const KEYS = new Keys('/leasehold/')

export class ModelCluster extends Cluster {
  readonly etcd = new EtcdModel({ timers: this.time, random: this.random })
  /** The etcd behind each endpoint, for processes that start from now on. */
  nodes: readonly EtcdModel[] = [this.etcd]
  /** Applies to processes that start from now on. */
  setup: Partial<EtcdSetup>
  /** If set, processes that start from now on use this engine instead of etcd. */
  raft: ClusterOptions['engine'] | null = null
  readonly #clients = new Map<Member, ModelClient>()

  constructor(setup: Partial<EtcdSetup> = {}, replica: Partial<ReplicaOptions> = {}) {
    super({
      replica,
      engine: (ports, member) => {
        if (this.raft !== null) return this.raft(ports, member)
        const client = this.etcd.connect({
          name: member.name,
          nodes: this.nodes,
          deliver: (task) => ports.clock.run(task),
        })
        this.#clients.set(member, client)
        return etcdEngine(ports, client, { prefix: KEYS.prefix, ...this.setup })
      },
    })
    this.setup = setup
  }

  /** Another etcd, which is empty. */
  createEtcd(clusterId: string): EtcdModel {
    return new EtcdModel({ timers: this.time, random: this.random, clusterId })
  }

  /** The etcd client of the member's current process. */
  etcdClient(member: Member): ModelClient {
    return this.#clients.get(member)!
  }

  /** The JSON value of a control key, or null. */
  read<T = { index: number; term: number; folder: string; halted?: string }>(key: string): T | null {
    const [found] = this.etcd.get({ key })
    return found === undefined ? null : (JSON.parse(Buffer.from(found.value).toString()) as T)
  }

  /** Holds back the member's transactions that match, until `release` is called. */
  hold(member: Member, matches: (transaction: Transaction) => boolean): { count: number; release: () => void } {
    const held = { count: 0, release: () => {} }
    const released = new Promise<void>((resolve) => (held.release = resolve))
    this.etcdClient(member).intercept = (transaction) => {
      if (!matches(transaction)) return 'normal'
      held.count++
      return released
    }
    return held
  }

  override async close(): Promise<void> {
    await super.close()
    if (this.etcd.invalidRequests.length > 0) throw new Error(`invalid requests: ${this.etcd.invalidRequests}`)
  }
}

/** Starts `count` members. The test fails if one of them exits unexpectedly. */
export async function onModel(t: Test, count: number, setup: Partial<EtcdSetup> = {}): Promise<ModelCluster> {
  const cluster = new ModelCluster(setup)
  t.teardown(() => cluster.close())
  return count === 0 ? cluster : cluster.start(count)
}

/** Matches transactions that put or get a key that starts with `range.key`. */
export const touches =
  (kind: 'put' | 'get', range: KeyRange) =>
  ({ success }: Transaction): boolean =>
    success.some((operation) => operation.kind === kind && operation.key.startsWith(range.key))

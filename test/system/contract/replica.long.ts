/** Runs the lease contract against in-memory members. Connections and reconnections go round-robin. */
import { type ClientCommand, historySeq, type LeaseView, parseRequest } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import t from '#tap'
import { Inbox } from '../../support/inbox.js'
import { type MemoryCluster, type PeerNetwork, startServing, startStandalone } from '../../support/memory-cluster.js'
import { leaseContract } from './leases.js'
import type { Connection, ContractTarget } from './target.js'

class ClusterTarget implements ContractTarget {
  readonly #cluster: MemoryCluster<PeerNetwork>
  readonly #stepMs: number
  #turn = 0
  /** Serializes advances of virtual time. */
  #advancing: Promise<void> = Promise.resolve()

  /** `stepMs` is long enough for a reply. */
  constructor(cluster: MemoryCluster<PeerNetwork>, stepMs: number) {
    this.#cluster = cluster
    this.#stepMs = stepMs
  }

  async connect(clientName: string, sessionId: string): Promise<Connection> {
    const inbox = new Inbox()
    const { replica } = this.#next()
    const sender = { principal: clientName, scope: `s:${sessionId}` }
    return {
      send: (op, fields, attempt) => {
        const pending = inbox.submit(replica, parseRequest(op, fields, sender) as ClientCommand, attempt)
        void this.#advance(this.#stepMs)
        return pending
      },
      disconnect: () => replica.detach(inbox),
    }
  }

  async advance(ms: number): Promise<void> {
    // The latest time entry may be up to 250 ms old.
    await this.#advance(ms + 300)
  }
  async lease(name: string): Promise<LeaseView | null> {
    return (await this.#replicaForRead()).state.lease(name)
  }
  async list(prefix: string) {
    return (await this.#replicaForRead()).state.list({ prefix, after: null, limit: 1_000 }).leases
  }
  async history(name: string) {
    return (await (await this.#replicaForRead()).readEvents({ after: historySeq(0), limit: 1_000, name })).events
  }
  close(): Promise<void> {
    return this.#cluster.close()
  }

  /** Returns the next replica, once it has applied every acknowledged write. */
  async #replicaForRead() {
    const { replica } = this.#next()
    const caughtUp = replica.readBarrier()
    await this.#advance(this.#stepMs)
    await caughtUp
    return replica
  }

  #next() {
    return this.#cluster.members[this.#turn++ % this.#cluster.members.length]!
  }

  #advance(ms: number): Promise<void> {
    this.#advancing = this.#advancing.then(() => this.#cluster.advance(ms))
    return this.#advancing
  }
}

t.test('a server without peers satisfies the lease contract', async (t) => {
  await leaseContract(t, async () => {
    const { cluster } = await startStandalone()
    await cluster.advance(1_500)
    // A batch that holds only queued acquires lingers before it is flushed.
    return new ClusterTarget(cluster, REPLICA_LIMITS.waiterLingerMs)
  })
})

t.test('three members satisfy the lease contract', async (t) => {
  await leaseContract(t, async () => {
    const cluster = await startServing(t)
    cluster.network.settings.delayMs = { usual: 0.5, most: 2 }
    await cluster.advance(1_500)
    // Longer than the round trip of a forwarded request.
    return new ClusterTarget(cluster, 25)
  })
})

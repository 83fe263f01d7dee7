/** Runs the lease contract against a replica on an in-memory disk, including batching, flushes and time entries. */
import { type ClientCommand, historySeq, parseRequest } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import t from '#tap'
import { Inbox, ReplicaFixture } from '../support/replica-fixture.js'
import { leaseContract } from './leases.js'
import type { Connection, ContractTarget } from './target.js'

class ReplicaTarget implements ContractTarget {
  readonly #fixture: ReplicaFixture

  constructor(fixture: ReplicaFixture) {
    this.#fixture = fixture
  }

  async connect(clientName: string, sessionId: string): Promise<Connection> {
    const inbox = new Inbox()
    const sender = { principal: clientName, scope: `s:${sessionId}` }
    return {
      send: (op, fields, attempt) => {
        const pending = inbox.submit(this.#fixture.replica, parseRequest(op, fields, sender) as ClientCommand, attempt)
        // A batch that holds only queued acquires lingers before it is flushed.
        void this.#fixture.clock.run(REPLICA_LIMITS.waiterLingerMs)
        return pending
      },
      disconnect: () => this.#fixture.replica.detach(inbox),
    }
  }

  async advance(ms: number): Promise<void> {
    // The latest time entry may be up to 250 ms old.
    await this.#fixture.clock.run(ms + 300)
  }
  async lease(name: string) {
    return this.#fixture.replica.state.lease(name)
  }
  async list(prefix: string) {
    return this.#fixture.replica.state.list({ prefix, after: null, limit: 1_000 }).leases
  }
  async history(name: string) {
    return (await this.#fixture.replica.readEvents({ after: historySeq(0), limit: 1_000, name })).events
  }
  close(): Promise<void> {
    return this.#fixture.close()
  }
}

t.test('a replica in memory satisfies the lease contract', async (t) => {
  await leaseContract(t, async () => {
    const fixture = await ReplicaFixture.serving()
    await fixture.clock.run(1_500)
    return new ReplicaTarget(fixture)
  })
})

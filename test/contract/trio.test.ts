/** Runs the lease contract against three in-memory members. Connections and reconnections go round-robin. */
import { type ClientCommand, historySeq, type LeaseView, parseRequest } from '@leasehold/protocol'
import t from '#tap'
import { Inbox } from '../support/replica-fixture.js'
import { Trio } from '../support/trio.js'
import { leaseContract } from './leases.js'
import type { Connection, ContractTarget } from './target.js'

/** Longer than the round trip of a forwarded request. */
const STEP_MS = 25

class TrioTarget implements ContractTarget {
  readonly #trio: Trio
  #turn = 0
  /** Serializes advances of virtual time. */
  #advancing: Promise<void> = Promise.resolve()

  private constructor(trio: Trio) {
    this.#trio = trio
  }

  static async open(): Promise<TrioTarget> {
    const trio = await Trio.serving()
    trio.links.settings.delayMs = { usual: 0.5, most: 2 }
    await trio.advance(1_500)
    return new TrioTarget(trio)
  }

  async connect(clientName: string, sessionId: string): Promise<Connection> {
    const inbox = new Inbox()
    const { replica } = this.#next()
    const sender = { principal: clientName, scope: `s:${sessionId}` }
    return {
      send: (op, fields, attempt) => {
        const pending = inbox.submit(replica, parseRequest(op, fields, sender) as ClientCommand, attempt)
        void this.#advance(STEP_MS)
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
    return this.#trio.close()
  }

  /** Returns the next replica, once it has applied every acknowledged write. */
  async #replicaForRead() {
    const { replica } = this.#next()
    const caughtUp = replica.readBarrier()
    await this.#advance(STEP_MS)
    await caughtUp
    return replica
  }

  #next() {
    return this.#trio.members[this.#turn++ % this.#trio.members.length]!
  }

  #advance(ms: number): Promise<void> {
    this.#advancing = this.#advancing.then(() => this.#trio.advance(ms))
    return this.#advancing
  }
}

t.test('three members in memory satisfy the lease contract', async (t) => {
  await leaseContract(t, () => TrioTarget.open())
})

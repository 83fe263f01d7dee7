/** Runs the lease contract against the bare state machine, with one log entry per request. */
import {
  type ClientCommand,
  type Command,
  clusterMs,
  type HistoryEvent,
  INTERNAL_OP,
  incarnation,
  logIndex,
  OP,
  parseRequest,
  QUEUED,
  type Reply,
  term,
  WAITING,
  type WaiterId,
  wallMs,
} from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import t from '#tap'
import { leaseContract } from './leases.js'
import type { Connection, ContractTarget, PendingReply } from './target.js'

class MachineTarget implements ContractTarget {
  readonly #machine = new Machine()
  readonly #events: HistoryEvent[] = []
  readonly #waiting = new Map<WaiterId, (reply: Reply) => void>()
  #index = 0
  #timeMs = 0

  constructor() {
    this.#machine.buildIndexes()
    this.#apply({ op: INTERNAL_OP.register, member: 'm', nonce: '1', url: '', peerUrl: '', formatMax: 1 })
  }

  #apply(command: Command): Reply {
    const entry = {
      term: term(1),
      index: logIndex(++this.#index),
      timeMs: clusterMs(this.#timeMs),
      wallMs: wallMs(0),
      member: 'm',
      incarnation: incarnation(0),
      batch: 0,
      commands: [command],
    }
    const { replies, settled, events, moreDue } = this.#machine.apply(entry)
    this.#events.push(...events)
    for (const { waiter, reply } of settled) this.#waiting.get(waiter)?.(reply)
    if (moreDue) this.#apply({ op: INTERNAL_OP.sweep })
    return replies[0]!
  }

  async connect(clientName: string, sessionId: string): Promise<Connection> {
    const own = new Set<WaiterId>()
    const sender = { principal: clientName, scope: `s:${sessionId}` }
    return {
      send: (op, fields): PendingReply => {
        const reply = this.#apply(parseRequest(op, fields, sender) as ClientCommand)
        if (op !== OP.acquire || reply.code !== QUEUED) {
          const answered = Promise.resolve(reply)
          return { first: answered, last: answered }
        }
        const { waiter } = WAITING.decode(reply.fields)
        own.add(waiter)
        const last = new Promise<Reply>((resolve) => this.#waiting.set(waiter, resolve))
        return { first: Promise.resolve(reply), last }
      },
      disconnect: () => {
        for (const waiter of own) this.#apply({ op: INTERNAL_OP.waiterLost, waiter })
        own.clear()
      },
    }
  }

  async advance(ms: number): Promise<void> {
    const endMs = this.#timeMs + ms
    while (this.#timeMs < endMs) {
      this.#timeMs = Math.min(endMs, this.#timeMs + 250)
      this.#apply({ op: INTERNAL_OP.noop })
    }
  }
  async lease(name: string) {
    return this.#machine.lease(name)
  }
  async list(prefix: string) {
    return this.#machine.list({ prefix, after: null, limit: 1_000 }).leases
  }
  async history(name: string) {
    return this.#events.filter((event) => event.name === name)
  }
  async close(): Promise<void> {}
}

t.test('the state machine satisfies the lease contract', async (t) => {
  await leaseContract(t, async () => {
    const target = new MachineTarget()
    await target.advance(1_500)
    return target
  })
})

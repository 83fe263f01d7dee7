/**
 * The interface between the contract suite and the implementation under test (state machine, replica or server).
 * Requests use the wire format, so every adapter goes through the protocol's validation.
 */
import { type LeaseView, LIMITS, OP, type Op, QUEUED, type Reply, WAITING } from '@leasehold/protocol'

/** The fields of a history event that the contract can check. */
export interface HistoryEvent {
  readonly seq: number
  readonly type: string
  readonly name: string
  readonly holder: string
  readonly token: number
  readonly reason: string | null
  readonly cause: string
  readonly principal: string
  readonly renewals: number
  readonly vacant: boolean
}

/** The replies to one request. `first` may be QUEUED; `last` never is. */
export interface PendingReply {
  readonly first: Promise<Reply>
  readonly last: Promise<Reply>
}

export interface Connection {
  send(op: Op, fields: readonly unknown[], attempt: number): PendingReply
  /** Drops the connection. No further replies are delivered. */
  disconnect(): void
}

export interface ContractTarget {
  /** Set on a real etcd, where offers last longer if the machine is slow. */
  readonly mayExtendOffers?: boolean
  /** Opens a connection for a session, which may reconnect later. `sessionId` is 32 hex digits. */
  connect(clientName: string, sessionId: string): Promise<Connection>
  /** Advances cluster time by at least `ms` and processes everything that became due. */
  advance(ms: number): Promise<void>
  lease(name: string): Promise<LeaseView | null>
  list(prefix: string): Promise<readonly LeaseView[]>
  history(name: string): Promise<readonly HistoryEvent[]>
  close(): Promise<void>
}

export interface AcquireOptions {
  readonly holder?: string
  readonly ttlMs?: number
  readonly waitMs?: number
  readonly priority?: number
  readonly lockDelayMs?: number
  readonly meta?: string | null
  /** Set to an earlier request's sequence number to retry that request. */
  readonly seq?: number
  readonly attempt?: number
  readonly lowest?: number
}

let sessions = 0

/** A minimal client that numbers its requests and keeps its session across reconnects. */
export class Client {
  readonly name: string
  readonly #target: ContractTarget
  readonly #sessionId = (++sessions).toString(16).padStart(32, '0')
  #connection: Connection
  seq = 0

  private constructor(target: ContractTarget, name: string, connection: Connection) {
    this.#target = target
    this.name = name
    this.#connection = connection
  }

  static async connect(target: ContractTarget, name: string): Promise<Client> {
    const client = new Client(target, name, { send: () => never, disconnect: () => {} })
    await client.reconnect()
    return client
  }

  async reconnect(): Promise<void> {
    this.#connection = await this.#target.connect(this.name, this.#sessionId)
  }
  disconnect(): void {
    this.#connection.disconnect()
  }

  /** Sends an acquire without waiting for a reply. */
  sendAcquire(name: string, o: AcquireOptions = {}): PendingReply {
    const seq = o.seq ?? ++this.seq
    const holder = o.holder ?? this.name
    const lowest = o.lowest ?? 1
    const ttlMs = o.ttlMs ?? LIMITS.ttlMsDefault
    return this.#connection.send(
      OP.acquire,
      [seq, lowest, 0, name, holder, ttlMs, o.waitMs ?? 0, o.priority ?? 0, o.lockDelayMs ?? 0, o.meta ?? null],
      o.attempt ?? 1,
    )
  }
  acquire(name: string, options: AcquireOptions = {}): Promise<Reply> {
    return this.sendAcquire(name, options).last
  }
  /** Resolves once the acquire is queued. `last` is its final reply. */
  async queue(name: string, options: AcquireOptions = {}): Promise<{ waiter: number; last: Promise<Reply> }> {
    const { first, last } = this.sendAcquire(name, { waitMs: 60_000, ...options })
    const reply = await first
    if (reply.code !== QUEUED) throw new Error(`not queued: ${JSON.stringify(reply)}`)
    return { waiter: WAITING.decode(reply.fields).waiter, last }
  }
  renew(name: string, token: number): Promise<Reply> {
    return this.#connection.send(OP.renew, [name, token], 1).last
  }
  release(name: string, token: number): Promise<Reply> {
    return this.#connection.send(OP.release, [name, token], 1).last
  }
  transfer(name: string, token: number, to: string): Promise<Reply> {
    return this.#connection.send(OP.transfer, [name, token, to], 1).last
  }
  revoke(name: string, seq = ++this.seq): Promise<Reply> {
    return this.#connection.send(OP.revoke, [seq, 1, 0, name], 1).last
  }
  cancelWait(seq: number): Promise<Reply> {
    return this.#connection.send(OP.cancelWait, [seq], 1).last
  }
}

const never: PendingReply = { first: new Promise(() => {}), last: new Promise(() => {}) }

/**
 * The memory budget for clients: their connections, watches, waiting requests and requests in flight. They share one
 * budget, so that each can reach its own maximum while the others are low.
 *
 * Each use is rejected at a different level, so a flood of one leaves room for those that matter more:
 *
 * - Long-lived uses stop when together they have reached that use's `share` of the budget.
 * - Requests in flight stop when together they have reached that use's `share` of the room that long-lived uses leave.
 * - Renewals and releases have a reserve that nothing else can use.
 */
import { assertRules, CLASS, classOf, isChange, OP, type Op, ProtocolError } from '@leasehold/protocol'
import type { SharedMemory } from '../quota/index.js'

const MIB = 1_048_576

/** Estimated heap size of each thing, on 64-bit V8. test/member/heap-budgets.soak.ts compares them with a real heap. */
export const CLIENT_BYTES = {
  connection: 3_328,
  /** Added to a connection with TLS, from the start of its handshake. */
  tls: 4_096,
  /** Added to a connection that is a session. */
  session: 4_864,
  /** An open HTTP request or gateway check, without its headers and body. */
  httpRequest: 8_192,
  /** A waiting HTTP request between two polls. */
  poll: 4_096,
  /** A request in flight, without its body. */
  request: 1_024,
  /** Added to a take, which may be waiting for the leader or the log. */
  take: 2_048,
  /** The part of a waiting acquire that is not in the replicated state. */
  waitingAcquire: 512,
  /** An entry that a request table keeps for reuse. */
  spareEntry: 256,
  watch: 2_048,
  /** An event in a page of history that is being read. */
  event: 2_048,
} as const

/** V8 uses two bytes for each character of a string if any of them is beyond Latin-1. */
export const decodedBytes = (encodedBytes: number): number => 2 * encodedBytes

export const requestBytes = (op: Op, bodyBytes: number): number =>
  CLIENT_BYTES.request + (op === OP.take ? CLIENT_BYTES.take : 0) + decodedBytes(bodyBytes)

/** The heap size of a request's URL and headers. Node.js keeps each name twice. */
export function headerBytes({ url = '', rawHeaders }: { url?: string | undefined; rawHeaders: string[] }): number {
  let bytes = 2 * url.length
  for (let at = 0; at < rawHeaders.length; at += 2)
    bytes += 128 + 2 * rawHeaders[at]!.length + rawHeaders[at + 1]!.length
  return bytes
}

export interface MemoryUse {
  readonly pool: 'longLived' | 'inFlight' | 'reserve'
  readonly share: number
  /** What is rejected, for the error. */
  readonly noun: string
}

export const USE = {
  /** The HTTP request of a waiting take, and the takes that exceed the quota service's own budget. */
  waitingTake: { pool: 'longLived', share: 11 / 16, noun: 'waiting takes' },
  watch: { pool: 'longLived', share: 12 / 16, noun: 'watches' },
  allotment: { pool: 'longLived', share: 12 / 16, noun: 'client allotments' },
  gateway: { pool: 'longLived', share: 12 / 16, noun: 'gateway connections' },
  waitingAcquire: { pool: 'longLived', share: 13 / 16, noun: 'waiting acquires' },
  connection: { pool: 'longLived', share: 14 / 16, noun: 'connections' },
  query: { pool: 'inFlight', share: 1 / 2, noun: 'takes and reads' },
  write: { pool: 'inFlight', share: 3 / 4, noun: 'writes' },
  renewal: { pool: 'reserve', share: 1 / 16, noun: 'renewals and releases' },
} as const satisfies Record<string, MemoryUse>

/** Requests in flight have this much room even if memory that is never rejected has taken theirs. */
const ROOM_SHARE_MIN = 1 / 32

assertRules('client memory', [
  [USE.waitingTake.share < USE.waitingAcquire.share, 'waiting takes leave room for waiting acquires'],
  [USE.waitingAcquire.share < USE.connection.share, 'waiting requests leave room for connections'],
  [USE.connection.share + USE.renewal.share < 1, 'connections leave room for requests'],
  [USE.query.share < USE.write.share, 'takes in flight leave room for acquires'],
])

/** The use of a request while it is in flight. */
export function useOf(op: Op): MemoryUse {
  if (classOf(op, 1) <= CLASS.release) return USE.renewal
  return isChange(op) ? USE.write : USE.query
}

export class ClientMemory {
  readonly ownBytes: number
  readonly #borrowableBytes: () => number
  #longLived = 0
  #inFlight = 0
  #reserve = 0

  /** `borrowableBytes` is the unused room of other budgets that clients may use for now. */
  constructor(ownBytes: number, borrowableBytes = (): number => 0) {
    this.ownBytes = ownBytes
    this.#borrowableBytes = borrowableBytes
  }

  get bytesMax(): number {
    return this.ownBytes + this.#borrowableBytes()
  }

  get bytes(): number {
    return this.#longLived + this.#inFlight + this.#reserve
  }

  admits(use: MemoryUse, bytes: number): boolean {
    return this.#fits(use, bytes, this.ownBytes) || this.#fits(use, bytes, this.bytesMax)
  }

  #fits({ pool, share }: MemoryUse, bytes: number, bytesMax: number): boolean {
    if (pool === 'reserve') return this.#reserve + bytes <= share * bytesMax || this.bytes + bytes <= bytesMax
    const room = (1 - USE.renewal.share) * bytesMax - this.#longLived
    if (pool === 'inFlight') return this.#inFlight + bytes <= share * Math.max(room, ROOM_SHARE_MIN * bytesMax)
    return this.#longLived + bytes <= share * bytesMax && this.#inFlight + bytes <= room
  }

  /** Counts memory, whether or not it fits. A negative number frees it. */
  add({ pool }: MemoryUse, bytes: number): void {
    if (pool === 'inFlight') this.#inFlight += bytes
    else if (pool === 'longLived') this.#longLived += bytes
    else this.#reserve += bytes
  }

  /** Throws `rejection` unless the bytes fit. */
  check(use: MemoryUse, bytes: number): void {
    if (!this.admits(use, bytes)) throw this.rejection(use)
  }

  /** Like `check`, and counts the bytes until the returned function is called. */
  reserve(use: MemoryUse, bytes: number): () => void {
    this.check(use, bytes)
    this.add(use, bytes)
    return () => this.add(use, -bytes)
  }

  /** The budget as the quota service sees it. */
  sharedFor(use: MemoryUse): SharedMemory {
    return { hasRoom: () => this.admits(use, 1), add: (bytes) => this.add(use, bytes) }
  }

  /** OVERLOADED for a request in flight, whose room returns within moments. Otherwise LIMIT_REACHED. */
  rejection(use: MemoryUse): ProtocolError {
    return new ProtocolError(use.pool === 'longLived' ? 'LIMIT_REACHED' : 'OVERLOADED', this.rejectionDetail(use))
  }

  rejectionDetail({ noun }: MemoryUse): string {
    const mib = (bytes: number): string => `${(bytes / MIB).toFixed(1)} MiB`
    return (
      `this member's memory budget for clients has no room for more ${noun} (${mib(this.bytes)} of ` +
      `${mib(this.bytesMax)} in use); nothing was executed. Retry later or on another member, or give this member ` +
      'a larger heap (--max-old-space-size)'
    )
  }
}

/** The memory of one owner, such as a connection. Closing it frees whatever the owner still has. */
export class MemoryAccount {
  readonly #memory: ClientMemory
  #longLived = 0
  #inFlight = 0
  #reserve = 0
  #closed = false

  constructor(memory: ClientMemory) {
    this.#memory = memory
  }

  /** Like `ClientMemory.add`. Does nothing after `close`. */
  add(use: MemoryUse, bytes: number): void {
    if (this.#closed) return
    this.#memory.add(use, bytes)
    if (use.pool === 'inFlight') this.#inFlight += bytes
    else if (use.pool === 'longLived') this.#longLived += bytes
    else this.#reserve += bytes
  }

  /** Idempotent. */
  close(): void {
    this.add(USE.connection, -this.#longLived)
    this.add(USE.query, -this.#inFlight)
    this.add(USE.renewal, -this.#reserve)
    this.#closed = true
  }
}

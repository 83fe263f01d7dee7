/**
 * The leader's queue of batches that other members forwarded, waiting for its next append. It is bounded in count and
 * bytes, and holds batches of the current term only. The sender of a batch that is not accepted receives a rejection.
 * Each batch is decoded once, here.
 */
import {
  type Command,
  decodeCommands,
  type Incarnation,
  memberOf,
  type PeerId,
  ProtocolError,
  type Term,
} from '@leasehold/protocol'
import {
  FORWARD,
  type ForwardedBatch,
  type ForwardRejection,
  REJECTION,
  type RejectionReason,
} from '../../log/index.js'
import { REPLICA_LIMITS } from '../limits.js'

export interface QueuedBatch {
  readonly from: PeerId
  readonly member: string
  readonly incarnation: Incarnation
  readonly batch: number
  readonly commands: readonly Command[]
  readonly body: Uint8Array
  /** Authentication was enabled on the origin member (see auth-barrier.ts). */
  readonly authEnabled: boolean
}

export class ForwardedQueue {
  #term: Term | null = null
  #queue: QueuedBatch[] = []
  #bytes = 0
  readonly #sendRejection: (to: PeerId, rejection: ForwardRejection) => void

  constructor(sendRejection: (to: PeerId, rejection: ForwardRejection) => void) {
    this.#sendRejection = sendRejection
  }

  get empty(): boolean {
    return this.#queue.length === 0
  }

  lead(term: Term): void {
    this.follow()
    this.#term = term
  }

  /** Rejects all queued batches: this member is no longer the leader and will never append them. */
  follow(): void {
    for (const { from, incarnation, batch } of this.#queue) this.#reject(from, incarnation, batch, REJECTION.notLeading)
    this.#queue = []
    this.#bytes = 0
    this.#term = null
  }

  /** Returns false if the batch was rejected. Throws ProtocolError if it is malformed or names another member. */
  offer(from: PeerId, message: ForwardedBatch): boolean {
    const { term, member, incarnation, batch, body, authEnabled = false } = message
    const full =
      this.#queue.length >= REPLICA_LIMITS.inboundMax || this.#bytes + body.length > REPLICA_LIMITS.inboundBytesMax
    if (term !== this.#term || full) {
      this.#reject(from, incarnation, batch, term !== this.#term ? REJECTION.notLeading : REJECTION.full, term)
      return false
    }
    if (member !== memberOf(from)) throw new ProtocolError('INVALID_ARGUMENT', `${from} sent a batch as ${member}`)
    this.#queue.push({ from, member, incarnation, batch, commands: decodeCommands(body), body, authEnabled })
    this.#bytes += body.length
    return true
  }

  /** Removes and returns all batches. */
  take(): readonly QueuedBatch[] {
    const taken = this.#queue
    this.#queue = []
    this.#bytes = 0
    return taken
  }

  #reject(to: PeerId, incarnation: Incarnation, batch: number, reason: RejectionReason, term = this.#term): void {
    if (term !== null) this.#sendRejection(to, { kind: FORWARD.rejection, term, incarnation, batch, reason })
  }
}

/**
 * The client's session, which outlives connections: its id, the sequence numbers of its writes, and the last known
 * cluster time. The three form a write's request token, by which the cluster deduplicates retries.
 *
 * Invariants: no sequence number is used twice, and `lowest` never passes a request whose outcome is still open,
 * except a queued unlimited wait, whose record the cluster keeps regardless.
 */

import { LIMITS } from '@leasehold/protocol/core'
import type { Timeline } from '../time/clocks.js'
import type { Mark } from '../time/validity.js'

/** A cluster time older than this is fetched again before it goes into a request. */
const KNOWN_MS_MAX = LIMITS.retentionMs / 2

/**
 * `lowest` passes an unlimited wait that is this many requests behind, plus some for each such wait. Its record then
 * stays for the whole retention period, so the waits of a busy queue, which end in turn, are not passed.
 */
const PASS_AFTER = { requests: 1_000, perWait: 10 } as const

export class Session {
  /** 16 bytes, as 32 lower-case hex digits. */
  readonly id: string
  /** Seeds the jitter. */
  readonly seed: number
  readonly #timeline: Timeline
  #next = 1
  #lowest = 1
  readonly #unanswered = new Set<number>()
  /** The unlimited waits that are queued, including those that `lowest` has passed. */
  readonly #passable = new Set<number>()
  #clusterId: string | null = null
  #knownMs = 0
  #known: Mark | null = null

  constructor(id: Uint8Array, timeline: Timeline) {
    let hex = ''
    for (const byte of id) hex += byte.toString(16).padStart(2, '0')
    this.id = hex
    this.seed = Number.parseInt(hex.slice(0, 8), 16) | 0
    this.#timeline = timeline
  }

  /** The lowest unanswered sequence number, or the next one if all are answered. The cluster may forget lower ones. */
  get lowest(): number {
    return this.#lowest
  }

  /** Allocates a sequence number, which stays unanswered until `answered` is called. */
  nextSeq(): number {
    const seq = this.#next++
    this.#unanswered.add(seq)
    const passBelow = seq - PASS_AFTER.requests - PASS_AFTER.perWait * this.#passable.size
    while (this.#lowest < passBelow && this.#passable.has(this.#lowest)) this.#acknowledge(this.#lowest)
    return seq
  }

  /** Lets `lowest` pass this request. Otherwise the records of later ones would pile up to the principal's limit. */
  allowPassing(seq: number): void {
    this.#passable.add(seq)
  }

  /** Marks a request as finished: it has its result, or its cancel was answered. */
  answered(seq: number): void {
    this.#passable.delete(seq)
    this.#acknowledge(seq)
  }

  #acknowledge(seq: number): void {
    this.#unanswered.delete(seq)
    if (seq !== this.#lowest) return
    // A long wait can be millions of requests behind, so the gap is not walked. The set is in ascending order.
    this.#lowest = this.#unanswered.has(seq + 1) ? seq + 1 : (this.#unanswered.values().next().value ?? this.#next)
  }

  /** The cluster of the first handshake, to which the session stays bound. Null before that. */
  get clusterId(): string | null {
    return this.#clusterId
  }

  /** Called after each handshake. The transport ensures that later ones are with the same cluster. */
  bindCluster(clusterId: string): void {
    this.#clusterId = clusterId
  }

  /** Records a cluster time from a member, unless a later one is already known. */
  observeTime(clusterMs: number): void {
    if (clusterMs < this.#knownMs) return
    this.#knownMs = clusterMs
    this.#known = this.#timeline.mark()
  }

  /** The cluster time to send with a first attempt, or null if it must be fetched first. */
  knownMs(): number | null {
    if (this.#known === null || this.#timeline.leftMs(this.#known, KNOWN_MS_MAX) <= 0) return null
    return this.#knownMs
  }
}

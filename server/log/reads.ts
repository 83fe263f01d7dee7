/**
 * Read barriers. A barrier resolves once everything committed before the call is applied locally. Callers share rounds
 * of ReadIndex: one round is in flight at a time, and a new caller joins the next round, never one that has already
 * started. An unanswered request is retried, and a round that times out rejects with NO_QUORUM.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { Random } from '../ports/index.js'
import type { ReadState } from '../raft/index.js'
import { LOG_LIMITS } from './limits.js'

interface Round {
  readonly promise: Promise<void>
  readonly resolve: () => void
  readonly reject: (error: Error) => void
  readonly beganMs: number
  /** The id of the round's first request. A reply to any retry, which has a higher id, is valid too. */
  first: number
  askedMs: number
  /** The read index, or 0 while it is unknown. */
  index: number
}

interface ReadsOptions {
  readonly nowMs: () => number
  /** Read ids start above this. They must differ from those of this member's earlier processes. */
  readonly from: number
  /** Calls the core's `readIndex`. The result arrives through `onReadStates`. */
  readonly ask: (read: number) => void
  readonly applied: () => number
}

/** Each process numbers its reads from a random value below this. */
const READS_FROM = 2 ** 44

export function firstRead(random: Random): number {
  return Math.floor(random.next() * READS_FROM)
}

export class Reads {
  readonly #deps: ReadsOptions
  #lastId: number
  #inFlight: Round | null = null
  #next: Round | null = null
  /** Rounds that have a read index and wait for it to be applied. */
  readonly #confirmed: Round[] = []

  constructor(options: ReadsOptions) {
    this.#deps = options
    this.#lastId = options.from
  }

  barrier(): Promise<void> {
    if (this.#inFlight === null) {
      const round = this.#createRound()
      this.#inFlight = round
      this.#request(round)
      return round.promise
    }
    this.#next ??= this.#createRound()
    return this.#next.promise
  }

  /** Whether any barrier is pending, and so needs ticks for retries and timeouts. */
  get waiting(): boolean {
    return this.#inFlight !== null || this.#confirmed.length > 0
  }

  answered(states: readonly ReadState[]): void {
    for (const { read, index } of states) {
      const round = this.#inFlight
      // A rejected request is retried on a later tick.
      if (round === null || read < round.first || index === 0) continue
      round.index = index
      this.#confirmed.push(round)
      this.#startNext()
    }
    this.applied()
  }

  /** Resolves the rounds whose read index has been applied. */
  applied(): void {
    if (this.#confirmed.length === 0) return
    const index = this.#deps.applied()
    while (this.#confirmed.length > 0 && this.#confirmed[0]!.index <= index) this.#confirmed.shift()!.resolve()
  }

  tick(): void {
    const nowMs = this.#deps.nowMs()
    const late = (round: Round) => nowMs - round.beganMs >= LOG_LIMITS.readMsMax
    while (this.#confirmed.length > 0 && late(this.#confirmed[0]!)) this.#reject(this.#confirmed.shift()!)
    if (this.#inFlight !== null && late(this.#inFlight)) {
      this.#reject(this.#inFlight)
      this.#startNext()
    }
    if (this.#inFlight !== null && nowMs - this.#inFlight.askedMs >= LOG_LIMITS.readAgainMs)
      this.#request(this.#inFlight)
  }

  /** Rejects all pending barriers. */
  close(): void {
    for (const round of this.#confirmed.splice(0)) this.#reject(round)
    if (this.#inFlight !== null) this.#reject(this.#inFlight)
    if (this.#next !== null) this.#reject(this.#next)
    this.#inFlight = this.#next = null
  }

  #startNext(): void {
    this.#inFlight = this.#next
    this.#next = null
    if (this.#inFlight !== null) this.#request(this.#inFlight)
  }

  #createRound(): Round {
    let resolve = () => {}
    let reject: (error: Error) => void = () => {}
    const promise = new Promise<void>((done, failed) => {
      resolve = done
      reject = failed
    })
    return { promise, resolve, reject, beganMs: this.#deps.nowMs(), first: 0, askedMs: 0, index: 0 }
  }

  #request(round: Round): void {
    const read = ++this.#lastId
    if (round.first === 0) round.first = read
    round.askedMs = this.#deps.nowMs()
    this.#deps.ask(read)
  }

  #reject(round: Round): void {
    round.reject(new ProtocolError('NO_QUORUM', 'could not confirm with a quorum that this member is up to date'))
  }
}

/**
 * A member in miniature, in virtual time, in front of which a real gate stands: one thread that reads requests, refuses or executes them
 * in batches, each batch with a synced write, and that may be kept from running for a part of each period, as in a
 * container. So the gate can be judged by what it brings about, in milliseconds of real time.
 */
import { OP } from '@leasehold/protocol'
import { ConcurrencyLimiter, type Party } from '#server/intake/limiter/concurrency-limiter.js'
import { SESSION_LIMITS } from '#server/session/limits.js'

export interface Load {
  /** Changes a second, evenly. */
  readonly perS: number
  readonly principal?: string
  /** Or so many at a time. */
  readonly burst?: number
}

export interface WorldOptions {
  /** Processor time of a change, and of a refusal. */
  readonly changeMs: number
  readonly refusalMs?: number
  /** Of each batch, while the processor is free: a synced write, and the way to other members. */
  readonly flushMs?: number
  /** Processor time of each batch, beside that of its changes: large ones are cheaper. */
  readonly batchMs?: number
  /** Of each period the thread runs for so long. */
  readonly periodMs?: number
  readonly runMs?: number
  /** Now and then the thread has something else to do for so long: it collects garbage. */
  readonly elseEveryMs?: number
  readonly elseMs?: number
  readonly batchCommands?: number
  /** What has waited in front of the log for so long is refused there. */
  readonly queuedMsMax?: number
  /** What is answered later than this came too late. */
  readonly deadlineMs?: number
}

interface Change {
  readonly atMs: number
  /** From when on the gate counts. */
  readonly seenMs: number
  readonly party: Party
}

interface Sender {
  readonly party: Party
  readonly burst: number
  readonly everyMs: number
  nextMs: number
  /** As a greedy client's session does. */
  restsUntilMs: number
}

const readableMs = ({ nextMs, restsUntilMs }: Sender): number => Math.max(nextMs, restsUntilMs)

export interface Outcome {
  readonly inTimePerS: number
  readonly refused: number
  readonly latencyMs: readonly number[]
  /** The longest that each principal waited. */
  readonly worstMsOf: ReadonlyMap<string, number>
  readonly inTimeOf: ReadonlyMap<string, number>
}

export class GateWorld {
  readonly gate = new ConcurrencyLimiter(() => this.#idleMs)
  nowMs = 1
  changeMs: number
  flushMs: number
  readonly #options: Required<WorldOptions>
  #queue: Change[] = []
  #flushing: Change[] = []
  #flushedMs = 0
  #idleMs = 0
  #elseAtMs: number

  constructor(options: WorldOptions) {
    const usual = {
      refusalMs: 0,
      flushMs: 1,
      batchMs: 0,
      periodMs: 100,
      elseEveryMs: Number.POSITIVE_INFINITY,
      elseMs: 0,
      batchCommands: 2_048,
      queuedMsMax: Number.POSITIVE_INFINITY,
    }
    this.#options = { ...usual, runMs: options.periodMs ?? usual.periodMs, deadlineMs: 1_000, ...options }
    this.#elseAtMs = this.#options.elseEveryMs
    this.flushMs = this.#options.flushMs
    this.changeMs = options.changeMs
  }

  /** Plays so many seconds of these loads. */
  run(seconds: number, loads: readonly Load[]): Outcome {
    const { gate } = this
    const startMs = this.nowMs
    const untilMs = startMs + seconds * 1_000
    const senders = loads.map(({ perS, principal = 'one', burst = 1 }) => ({
      party: gate.join(principal),
      burst,
      everyMs: (1_000 * burst) / perS,
      restsUntilMs: 0,
      nextMs: startMs,
    }))
    const latencyMs: number[] = []
    const inTimeOf = new Map<string, number>()
    const worstMsOf = new Map<string, number>()
    let refused = 0
    while (this.nowMs < untilMs) {
      this.#idle(Math.min(...senders.map(readableMs)))
      const readMs = this.nowMs
      if (senders.some((one) => readableMs(one) <= readMs)) gate.wake(readMs)
      for (const sender of senders) if (readableMs(sender) <= readMs) refused += this.#read(sender, readMs)
      refused += this.#expire()
      for (const { atMs, party } of this.#turn()) {
        const tookMs = this.nowMs - atMs
        worstMsOf.set(party.principal, Math.max(worstMsOf.get(party.principal) ?? 0, tookMs))
        if (tookMs > this.#options.deadlineMs) continue
        latencyMs.push(tookMs)
        inTimeOf.set(party.principal, (inTimeOf.get(party.principal) ?? 0) + 1)
      }
    }
    for (const { party } of senders) gate.part(party)
    latencyMs.sort((a, b) => a - b)
    return { inTimePerS: latencyMs.length / seconds, refused, latencyMs, inTimeOf, worstMsOf }
  }

  /** Returns how many were refused. */
  #read(sender: Sender, readMs: number): number {
    const { gate } = this
    const { refused, greedyRefused } = gate
    const { party } = sender
    for (; sender.nextMs <= readMs; sender.nextMs += sender.everyMs) {
      for (let i = 0; i < sender.burst; i++) {
        if (gate.judge(OP.acquire, 1, 0, party, this.#options.deadlineMs) === null) {
          gate.begin(party, 4)
          this.#queue.push({ atMs: sender.nextMs, seenMs: readableMs(sender), party })
        } else this.#work(this.#options.refusalMs)
      }
    }
    if (gate.greedyRefused > greedyRefused) sender.restsUntilMs = this.nowMs + SESSION_LIMITS.restMs
    return gate.refused - refused
  }

  #expire(): number {
    const fresh = this.#queue.findIndex(({ atMs }) => this.nowMs - atMs < this.#options.queuedMsMax)
    const stale = this.#queue.splice(0, fresh === -1 ? this.#queue.length : fresh)
    for (const { party } of stale) this.gate.end(party, 4)
    return stale.length
  }

  /** Answers the batch whose write is over, and writes the next one. */
  #turn(): readonly Change[] {
    if (this.nowMs < this.#flushedMs) return []
    const batch = this.#flushing
    this.#flushing = this.#queue.splice(0, this.#options.batchCommands)
    this.#flushedMs = this.nowMs + this.flushMs
    if (this.nowMs >= this.#elseAtMs) {
      this.#elseAtMs = this.nowMs + this.#options.elseEveryMs
      this.#work(this.#options.elseMs)
    }
    if (batch.length > 0) this.#work(this.#options.batchMs + batch.length * this.changeMs)
    for (const { seenMs, party } of batch) {
      this.gate.finished(this.nowMs, this.nowMs - seenMs)
      this.gate.end(party, 4)
    }
    return batch
  }

  #idle(nextMs: number): void {
    const wakeMs = this.#queue.length + this.#flushing.length > 0 ? Math.min(nextMs, this.#flushedMs) : nextMs
    this.#idleMs += Math.max(0, wakeMs - this.nowMs)
    if (wakeMs > this.nowMs) this.nowMs = wakeMs
    this.#freeze()
  }

  #work(ms: number): void {
    let leftMs = ms
    for (;;) {
      const untilMs = this.#periodMs() + this.#options.runMs
      if (this.nowMs + leftMs < untilMs) break
      leftMs -= untilMs - this.nowMs
      this.nowMs = untilMs
      this.#freeze()
    }
    this.nowMs += leftMs
  }

  /** The share of the processor is used up: nothing happens until the next period. */
  #freeze(): void {
    const { periodMs, runMs } = this.#options
    const startMs = this.#periodMs()
    if (runMs < periodMs && this.nowMs >= startMs + runMs) this.nowMs = startMs + periodMs
  }

  /** When this period began. */
  #periodMs(): number {
    const { periodMs } = this.#options
    return Math.floor(this.nowMs / periodMs) * periodMs
  }
}

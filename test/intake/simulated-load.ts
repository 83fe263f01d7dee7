/**
 * A member in miniature, in virtual time, in front of which a real gate stands: one thread that reads requests, refuses or executes them
 * in batches, each batch with a synced write, and that may be kept from running for a part of each period, as in a
 * container. So the gate can be judged by what it brings about, in milliseconds of real time.
 */
import { OP } from '@leasehold/protocol'
import { ConcurrencyLimiter, type PrincipalLoad } from '#server/intake/limiter/concurrency-limiter.js'
import { SESSION_LIMITS } from '#server/session/limits.js'

export interface Load {
  /** Changes a second, evenly. */
  readonly perS: number
  readonly principal?: string
  /** Or so many at a time. */
  readonly burst?: number
}

export interface MemberOptions {
  /** Processor time of a change, and of a refusal. */
  readonly changeMs: number
  readonly rejectionMs?: number
  /** Of each batch, while the processor is free: a synced write, and the way to other members. */
  readonly flushMs?: number
  /** Processor time of each batch, beside that of its changes: large ones are cheaper. */
  readonly batchMs?: number
  /** Of each period the thread runs for so long. */
  readonly periodMs?: number
  readonly runMs?: number
  /** Now and then the thread has something else to do for so long: it collects garbage. */
  readonly gcEveryMs?: number
  readonly gcMs?: number
  readonly batchCommands?: number
  /** What has waited in front of the log for so long is refused there. */
  readonly queuedMsMax?: number
  /** What is answered later than this came too late. */
  readonly deadlineMs?: number
}

interface Write {
  readonly atMs: number
  /** From when on the gate counts. */
  readonly seenMs: number
  readonly party: PrincipalLoad
}

interface Sender {
  readonly party: PrincipalLoad
  readonly burst: number
  readonly everyMs: number
  nextMs: number
  /** As a greedy client's session does. */
  pausedUntilMs: number
}

const readableMs = ({ nextMs, pausedUntilMs }: Sender): number => Math.max(nextMs, pausedUntilMs)

export interface Outcome {
  readonly goodputPerS: number
  readonly rejected: number
  readonly latencyMs: readonly number[]
  /** The longest that each principal waited. */
  readonly worstMsByPrincipal: ReadonlyMap<string, number>
  readonly servedByPrincipal: ReadonlyMap<string, number>
}

export class SimulatedMember {
  readonly limiter = new ConcurrencyLimiter(() => this.#idleMs)
  nowMs = 1
  changeMs: number
  flushMs: number
  readonly #options: Required<MemberOptions>
  #queue: Write[] = []
  #flushing: Write[] = []
  #flushedMs = 0
  #idleMs = 0
  #elseAtMs: number

  constructor(options: MemberOptions) {
    const defaults = {
      rejectionMs: 0,
      flushMs: 1,
      batchMs: 0,
      periodMs: 100,
      gcEveryMs: Number.POSITIVE_INFINITY,
      gcMs: 0,
      batchCommands: 2_048,
      queuedMsMax: Number.POSITIVE_INFINITY,
    }
    this.#options = { ...defaults, runMs: options.periodMs ?? defaults.periodMs, deadlineMs: 1_000, ...options }
    this.#elseAtMs = this.#options.gcEveryMs
    this.flushMs = this.#options.flushMs
    this.changeMs = options.changeMs
  }

  /** Plays so many seconds of these loads. */
  run(seconds: number, loads: readonly Load[]): Outcome {
    const { limiter: gate } = this
    const startMs = this.nowMs
    const untilMs = startMs + seconds * 1_000
    const senders = loads.map(({ perS, principal = 'one', burst = 1 }) => ({
      party: gate.register(principal),
      burst,
      everyMs: (1_000 * burst) / perS,
      pausedUntilMs: 0,
      nextMs: startMs,
    }))
    const latencyMs: number[] = []
    const inTimeOf = new Map<string, number>()
    const worstMsOf = new Map<string, number>()
    let refused = 0
    while (this.nowMs < untilMs) {
      this.#idle(Math.min(...senders.map(readableMs)))
      const readMs = this.nowMs
      if (senders.some((one) => readableMs(one) <= readMs)) gate.noteArrival(readMs)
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
    for (const { party } of senders) gate.unregister(party)
    latencyMs.sort((a, b) => a - b)
    return {
      goodputPerS: latencyMs.length / seconds,
      rejected: refused,
      latencyMs,
      servedByPrincipal: inTimeOf,
      worstMsByPrincipal: worstMsOf,
    }
  }

  /** Returns how many were refused. */
  #read(sender: Sender, readMs: number): number {
    const { limiter: gate } = this
    const { rejected: refused, heavyRejected: greedyRefused } = gate
    const { party } = sender
    for (; sender.nextMs <= readMs; sender.nextMs += sender.everyMs) {
      for (let i = 0; i < sender.burst; i++) {
        if (gate.check(OP.acquire, 1, 0, party, this.#options.deadlineMs) === null) {
          gate.begin(party, 4)
          this.#queue.push({ atMs: sender.nextMs, seenMs: readableMs(sender), party })
        } else this.#work(this.#options.rejectionMs)
      }
    }
    if (gate.heavyRejected > greedyRefused) sender.pausedUntilMs = this.nowMs + SESSION_LIMITS.heavyClientPauseMs
    return gate.rejected - refused
  }

  #expire(): number {
    const fresh = this.#queue.findIndex(({ atMs }) => this.nowMs - atMs < this.#options.queuedMsMax)
    const stale = this.#queue.splice(0, fresh === -1 ? this.#queue.length : fresh)
    for (const { party } of stale) this.limiter.end(party, 4)
    return stale.length
  }

  /** Answers the batch whose write is over, and writes the next one. */
  #turn(): readonly Write[] {
    if (this.nowMs < this.#flushedMs) return []
    const batch = this.#flushing
    this.#flushing = this.#queue.splice(0, this.#options.batchCommands)
    this.#flushedMs = this.nowMs + this.flushMs
    if (this.nowMs >= this.#elseAtMs) {
      this.#elseAtMs = this.nowMs + this.#options.gcEveryMs
      this.#work(this.#options.gcMs)
    }
    if (batch.length > 0) this.#work(this.#options.batchMs + batch.length * this.changeMs)
    for (const { seenMs, party } of batch) {
      this.limiter.recordLatency(this.nowMs, this.nowMs - seenMs)
      this.limiter.end(party, 4)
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

/**
 * A simulated member behind a real concurrency limiter, in virtual time. One thread reads requests and rejects them or
 * executes them in batches, with one flush per batch. It can be throttled for part of each period, as in a container.
 * Tests can thus check the limiter's effect on goodput and latency in milliseconds of real time.
 */
import { OP } from '@leasehold/protocol'
import { ConcurrencyLimiter, type PrincipalLoad } from '#server/api/intake/limiter/concurrency-limiter.js'
import { SESSION_LIMITS } from '#server/api/session/limits.js'

export interface Load {
  /** Writes per second, evenly spaced. */
  readonly perS: number
  readonly principal?: string
  /** Writes that arrive together. Default: 1. */
  readonly burst?: number
}

export interface MemberOptions {
  /** CPU time per write. */
  readonly changeMs: number
  /** CPU time per rejection. */
  readonly rejectionMs?: number
  /** Latency per batch that uses no CPU: the fsync and the round trip to other members. */
  readonly flushMs?: number
  /** Fixed CPU time per batch, which makes large batches cheaper per write. */
  readonly batchMs?: number
  /** The CPU quota period. The thread runs for `runMs` of each. */
  readonly periodMs?: number
  readonly runMs?: number
  /** Interval between garbage collections, each of which takes `gcMs` of CPU time. */
  readonly gcEveryMs?: number
  readonly gcMs?: number
  readonly batchCommands?: number
  /** A write that has waited this long to enter the log is rejected. */
  readonly queuedMsMax?: number
  /** A later reply does not count as goodput. */
  readonly deadlineMs?: number
}

interface Write {
  readonly atMs: number
  /** When the member could first have read the write. The limiter measures latency from here. */
  readonly seenMs: number
  readonly load: PrincipalLoad
}

interface Sender {
  readonly load: PrincipalLoad
  readonly burst: number
  readonly everyMs: number
  nextMs: number
  /** Models the pause of a heavy client's session. */
  pausedUntilMs: number
}

const readableMs = ({ nextMs, pausedUntilMs }: Sender): number => Math.max(nextMs, pausedUntilMs)

export interface Outcome {
  readonly goodputPerS: number
  readonly rejected: number
  readonly latencyMs: readonly number[]
  /** The highest latency of each principal. */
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
  #nextGcMs: number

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
    this.#nextGcMs = this.#options.gcEveryMs
    this.flushMs = this.#options.flushMs
    this.changeMs = options.changeMs
  }

  /** Applies the loads for this many seconds. */
  run(seconds: number, loads: readonly Load[]): Outcome {
    const { limiter } = this
    const startMs = this.nowMs
    const untilMs = startMs + seconds * 1_000
    const senders = loads.map(({ perS, principal = 'one', burst = 1 }) => ({
      load: limiter.register(principal),
      burst,
      everyMs: (1_000 * burst) / perS,
      pausedUntilMs: 0,
      nextMs: startMs,
    }))
    const latencyMs: number[] = []
    const servedByPrincipal = new Map<string, number>()
    const worstMsByPrincipal = new Map<string, number>()
    let rejected = 0
    while (this.nowMs < untilMs) {
      this.#idle(senders.reduce((ms, one) => Math.min(ms, readableMs(one)), Number.POSITIVE_INFINITY))
      const readMs = this.nowMs
      if (senders.some((one) => readableMs(one) <= readMs)) limiter.noteArrival(readMs)
      for (const sender of senders) if (readableMs(sender) <= readMs) rejected += this.#read(sender, readMs)
      rejected += this.#expire()
      for (const { atMs, load } of this.#advanceLog()) {
        const tookMs = this.nowMs - atMs
        worstMsByPrincipal.set(load.principal, Math.max(worstMsByPrincipal.get(load.principal) ?? 0, tookMs))
        if (tookMs > this.#options.deadlineMs) continue
        latencyMs.push(tookMs)
        servedByPrincipal.set(load.principal, (servedByPrincipal.get(load.principal) ?? 0) + 1)
      }
    }
    for (const { load } of senders) limiter.unregister(load)
    return { goodputPerS: latencyMs.length / seconds, rejected, latencyMs, servedByPrincipal, worstMsByPrincipal }
  }

  /** Returns the number of rejections. */
  #read(sender: Sender, readMs: number): number {
    const { limiter } = this
    const { rejected, heavyRejected } = limiter
    const { load } = sender
    for (; sender.nextMs <= readMs; sender.nextMs += sender.everyMs) {
      for (let i = 0; i < sender.burst; i++) {
        if (limiter.check(OP.acquire, 1, 0, load, this.#options.deadlineMs) === null) {
          limiter.begin(load, 4)
          this.#queue.push({ atMs: sender.nextMs, seenMs: readableMs(sender), load })
        } else this.#work(this.#options.rejectionMs)
      }
    }
    if (limiter.heavyRejected > heavyRejected) sender.pausedUntilMs = this.nowMs + SESSION_LIMITS.heavyClientPauseMs
    return limiter.rejected - rejected
  }

  #expire(): number {
    const fresh = this.#queue.findIndex(({ atMs }) => this.nowMs - atMs < this.#options.queuedMsMax)
    const stale = this.#queue.splice(0, fresh === -1 ? this.#queue.length : fresh)
    for (const { load } of stale) this.limiter.end(load, 4)
    return stale.length
  }

  /** Answers the batch whose flush has finished, and starts the next flush. */
  #advanceLog(): readonly Write[] {
    if (this.nowMs < this.#flushedMs) return []
    const batch = this.#flushing
    this.#flushing = this.#queue.splice(0, this.#options.batchCommands)
    this.#flushedMs = this.nowMs + this.flushMs
    if (this.nowMs >= this.#nextGcMs) {
      this.#nextGcMs = this.nowMs + this.#options.gcEveryMs
      this.#work(this.#options.gcMs)
    }
    if (batch.length > 0) this.#work(this.#options.batchMs + batch.length * this.changeMs)
    for (const { seenMs, load } of batch) {
      this.limiter.recordLatency(this.nowMs, this.nowMs - seenMs)
      this.limiter.end(load, 4)
    }
    return batch
  }

  #idle(nextMs: number): void {
    const wakeMs = this.#queue.length + this.#flushing.length > 0 ? Math.min(nextMs, this.#flushedMs) : nextMs
    this.#idleMs += Math.max(0, wakeMs - this.nowMs)
    if (wakeMs > this.nowMs) this.nowMs = wakeMs
    this.#throttle()
  }

  #work(ms: number): void {
    let leftMs = ms
    for (;;) {
      const untilMs = this.#periodStartMs() + this.#options.runMs
      if (this.nowMs + leftMs < untilMs) break
      leftMs -= untilMs - this.nowMs
      this.nowMs = untilMs
      this.#throttle()
    }
    this.nowMs += leftMs
  }

  /** If the CPU quota is used up, skips to the next period. */
  #throttle(): void {
    const { periodMs, runMs } = this.#options
    const startMs = this.#periodStartMs()
    if (runMs < periodMs && this.nowMs >= startMs + runMs) this.nowMs = startMs + periodMs
  }

  #periodStartMs(): number {
    const { periodMs } = this.#options
    return Math.floor(this.nowMs / periodMs) * periodMs
  }
}

/**
 * A lease in the hands of its holder. Checks are local and cost two readings of a clock; a renewal happens because
 * somebody used the lease. Never renews in the background, and is marked ended before anything that ends it is sent.
 */

import { checkName, type Duration, durationMs, ERRORS, LIMITS, type LossReason, OK, OP } from '@leasehold/protocol/core'
import { abortedError, brandError, checked, invalidArgument, LeaseholdError, LeaseLostError } from '../errors.js'
import { parseCallOptions, type RpcDeps, WAIT_OPTIONS } from '../rpc/call-options.js'
import { grantError, outcomeError, type RequestOptions, sendRequest } from '../rpc/request.js'
import type { StatsRecorder } from '../stats/recorder.js'
import { cachedDurationMs, knownDurationMs } from '../time/timer-wheel.js'
import { validityMs } from '../time/validity.js'
import type { HandoverOptions, WaitOptions } from '../types.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import type { ActiveWork } from './active-work.js'
import { Drain } from './drain.js'
import type { Grant } from './grant.js'
import type { GrantTable } from './grant-table.js'
import { type ReleaseDeps, releaseGrant } from './release.js'
import { startRenewal, unlessAborted } from './renewals.js'

const HANDOVER_OPTIONS: KnownOptions<HandoverOptions> = { ...WAIT_OPTIONS, drain: true, to: true }

const DONE: Promise<void> = Promise.resolve()
const DRAIN_MS = 10_000
/** An ensure() that still has less than it wants after so many renewals gives up. */
const RENEWALS_MAX = 3

const minTooLargeError = (minMs: number, maxMs: number, ttlMs: number) =>
  invalidArgument(`min must be at most ${maxMs} ms with a ttl of ${ttlMs} ms, not ${minMs}`)

/** `await using` waits no longer than this for the release. */
export const DISPOSE_MS = 2_000

export interface LeaseDeps extends RpcDeps, ReleaseDeps {
  readonly drift: number
  readonly grants: GrantTable
  readonly activeWork: ActiveWork
  readonly stats: StatsRecorder
}

/** Thrown by Lease.transfer() where nobody waits under that name. */
export class NotTransferredError extends LeaseholdError {
  override readonly name = 'NotTransferredError'
  /** The grant, which the cluster has kept: a new object, since the one that was to be handed over has ended. */
  readonly kept: Lease

  constructor(detail: string, kept: Lease) {
    super('NO_SUCH_WAITER', detail, { executed: 'yes' })
    this.kept = kept
  }
}

brandError(NotTransferredError, 'NotTransferredError')

export class Lease implements AsyncDisposable {
  readonly #deps: LeaseDeps
  readonly #grant: Grant
  readonly #drain: Drain
  readonly #fullMs: number
  /** Given back or passed on by its holder. */
  #givenUp = false
  /** The grant as it was before a transfer whose outcome is not known: the transfer may be repeated. */
  #beforeTransfer: Grant | null = null
  #handover: Promise<boolean> | null = null

  /** Made by acquire(). */
  constructor(deps: LeaseDeps, grant: Grant) {
    this.#deps = deps
    this.#grant = grant
    this.#drain = new Drain(deps)
    this.#fullMs = validityMs(grant.info.ttlMs, deps.drift)
    deps.grants.add(grant)
    deps.stats.lease(grant.info, 'held')
  }

  get name(): string {
    return this.#grant.info.name
  }
  /** The fencing token: grows with every grant of the cluster. Send it along with whatever the lease protects. */
  get token(): number {
    return this.#grant.info.token
  }
  get holder(): string {
    return this.#grant.info.holder
  }
  get meta(): string | null {
    return this.#grant.info.meta
  }
  get ttlMs(): number {
    return this.#grant.info.ttlMs
  }
  /** Why it has ended, or null while it has not, as far as a check has found. Checks nothing itself. */
  get lost(): LossReason | null {
    return this.#grant.lossReason
  }

  /** Whole milliseconds for which the lease may still be relied on; 0 once it is lost. Local; never throws. */
  remainingMs(): number {
    return this.#grant.remainingMs()
  }

  /** Throws LeaseLostError when lost, or when less than `min` is left. Local. */
  assert(min?: Duration): void {
    const leftMs = this.#grant.remainingMs()
    if (this.#grant.lost !== null) throw this.#grant.lost
    if (min === undefined || leftMs >= this.#minMs(min)) return
    const detail = `lease ${this.name} has ${leftMs} ms left, but assert() requires ${this.#minMs(min)} ms; call ensure() first, or raise the \`min\` option of lead()`
    throw new LeaseLostError(this.name, this.token, 'expired', 'no', detail)
  }

  /**
   * Resolves once at least `min` (1 ms by default) of the lease is left. Enough left: at once, with no I/O; less than half
   * the ttl left: renews alongside. Not enough: waits for the renewal. Rejects with LeaseLostError, ABORTED, or, while
   * the lease is not lost yet, with what kept the renewal from its answer.
   */
  ensure(min: Duration = 1, options?: Pick<WaitOptions, 'signal'>): Promise<void> {
    if (options?.signal?.aborted) return Promise.reject(abortedError(options.signal, 'no'))
    const minMs = knownDurationMs(min)
    const leftMs = this.#grant.remainingMs()
    if (leftMs > 0 && minMs >= 0 && leftMs >= minMs) return this.#renewIfLow(leftMs)
    return this.#ensure(min, options)
  }

  /** Renews now, whatever is left; joins a renewal under way. Rejects as ensure() does, also if the lease was lost in the meantime. */
  async renew(options?: Pick<WaitOptions, 'signal'>): Promise<void> {
    if (options?.signal?.aborted) throw abortedError(options.signal, 'no')
    const leftMs = this.#grant.remainingMs()
    if (this.#grant.lost !== null) throw this.#grant.lost
    await this.#renew(leftMs, options?.signal)
  }

  /** Fires when the lease is lost, or ended here; one timer stands for the local end. Its reason is the LeaseLostError. */
  lostSignal(): AbortSignal {
    return this.#grant.lossSignal()
  }

  /** Counts as work in flight until disposed (once). Throws LeaseLostError when lost, and when a handover has begun. */
  hold(): Disposable {
    this.assert()
    if (this.#drain.closed) throw new LeaseholdError('CLOSED', `${this.name} is being handed over`, { executed: 'no' })
    this.#drain.enter()
    this.#deps.activeWork.enter(this.token)
    let held = true
    return {
      [Symbol.dispose]: () => {
        if (!held) return
        held = false
        this.#drain.leave()
        this.#deps.activeWork.leave(this.token)
      },
    }
  }

  /** Runs work that a handover waits for. Throws what hold() throws, or what the work throws. */
  async run<T>(work: (signal: AbortSignal) => Promise<T> | T): Promise<T> {
    const hold = this.hold()
    try {
      return await work(this.lostSignal())
    } finally {
      hold[Symbol.dispose]()
    }
  }

  /**
   * Gives the lease back. It has ended here from the call on. True: it was this holder's until now; false: it had
   * already ended. Repeating it gives the same answer. Rejects with a LeaseholdError where that cannot be learned in time;
   * the client then goes on giving it back, and repeating the call waits for that.
   */
  async release(options: WaitOptions = {}): Promise<boolean> {
    return (await this.#release(this.#parseOptions('release', options))) === null
  }

  /**
   * Gives the lease back after work that needed it to its end: rejects with LeaseLostError where it had ended before, and somebody
   * else may have worked at the same time. Where the cluster does not answer, the lease's own clock decides.
   */
  async finish(options: WaitOptions = {}): Promise<void> {
    const callOptions = this.#parseOptions('finish', options)
    const kept = this.#grant.remainingMs() > 0
    const { lost } = this.#grant
    const byHolder = this.#givenUp
    const ended = await this.#release(callOptions).catch(() => (kept ? null : 'unreachable'))
    // Time that ran out on the way back ran out after the work.
    if (byHolder || ended === null || (kept && ended === 'expired')) return
    throw lost ?? new LeaseLostError(this.name, this.token, ended)
  }

  /**
   * Hands the lease to the one who waits under the holder name `to`. It has ended here from the call on. Where nobody
   * waits so: NotTransferredError, with the lease that the cluster kept. LeaseLostError where it had already ended.
   * Without an answer it may be repeated, or the lease released.
   */
  async transfer(to: string, options: WaitOptions = {}): Promise<void> {
    const recipient = checked(() => checkName(to, 'to'))
    const callOptions = this.#parseOptions('transfer', options)
    if (this.#beforeTransfer === null) this.assert()
    const grant = this.#grant
    const kept = this.#beforeTransfer ?? grant.clone()
    this.#beforeTransfer = kept
    this.#givenUp = true
    grant.lose('transferred')
    const { name, token } = this
    const read = (code: number, fields: readonly unknown[]) => {
      this.#beforeTransfer = null
      if (code === ERRORS.NO_SUCH_WAITER.wire)
        throw new NotTransferredError(outcomeError(code, fields).message, new Lease(this.#deps, kept))
      if (code !== OK && code !== ERRORS.LEASE_LOST.wire) throw outcomeError(code, fields)
      grant.endedOnCluster = true
      if (code !== OK) throw grantError(name, code, fields)
    }
    await sendRequest<void>(this.#deps, { op: OP.transfer, body: () => [name, token, recipient], read }, callOptions)
  }

  /**
   * Steps down in order: takes no new work (see run and hold), waits for the work in flight, at most `drain` and at
   * most until the lease is lost, then releases or transfers. True: all work had stopped before. A signal that fires
   * before calls it off (ABORTED). Asked twice, it is one handover, the first one's.
   */
  handover(options: HandoverOptions = {}): Promise<boolean> {
    if (options.signal?.aborted) return Promise.reject(abortedError(options.signal, 'no'))
    this.#handover ??= this.#stepDown(options).finally(() => {
      this.#handover = null
    })
    return this.#handover
  }

  async #stepDown(options: HandoverOptions): Promise<boolean> {
    checkOptionNames(this.#deps, 'handover', options, HANDOVER_OPTIONS)
    const { to, drain = DRAIN_MS, ...others } = options
    const drainMs = checked(() => durationMs(drain, 'drain'))
    if (drainMs > LIMITS.handoverDrainMsMax)
      throw invalidArgument(`drain must be at most ${LIMITS.handoverDrainMsMax} ms`)
    if (to !== undefined) checked(() => checkName(to, 'to'))
    const drained = await this.#drain.close(drainMs, [this.lostSignal(), options.signal])
    if (options.signal?.aborted) {
      this.#drain.reopen()
      throw abortedError(options.signal, 'no')
    }
    if (to === undefined) await this.release(others)
    else await this.transfer(to, others)
    return drained
  }

  /** Releases, for at most two seconds; never throws. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release({ timeout: DISPOSE_MS }).catch(() => {})
  }

  #renewIfLow(leftMs: number): Promise<void> {
    const grant = this.#grant
    if (leftMs < grant.info.ttlMs / 2 && grant.renewal === null) startRenewal(this.#deps, grant, leftMs)
    return DONE
  }

  async #ensure(min: Duration, options: Pick<WaitOptions, 'signal'> | undefined): Promise<void> {
    const minMs = this.#minMs(min)
    const grant = this.#grant
    for (let renewals = 0; ; renewals++) {
      const leftMs = grant.remainingMs()
      if (grant.lost !== null) throw grant.lost
      if (leftMs >= minMs) return this.#renewIfLow(leftMs)
      // Answers take too long for it, or this machine's clocks are slow: who went on would ask without end.
      if (renewals === RENEWALS_MAX) throw minTooLargeError(minMs, leftMs, this.ttlMs)
      await this.#renew(leftMs, options?.signal)
    }
  }

  async #renew(leftMs: number, signal: AbortSignal | undefined): Promise<void> {
    try {
      await unlessAborted(startRenewal(this.#deps, this.#grant, leftMs).wait(), signal)
    } finally {
      // The lease may have ended while the renewal was in flight. That takes precedence over any answer or error.
      this.assert()
    }
  }

  /** `min` in milliseconds; INVALID_ARGUMENT where no renewal could ever give as much. */
  #minMs(min: Duration): number {
    const minMs = checked(() => cachedDurationMs(min, 'min'))
    if (minMs <= this.#fullMs) return minMs
    throw minTooLargeError(minMs, this.#fullMs, this.ttlMs)
  }

  /** Ended here first, in every object that stands for it. */
  async #release(options: RequestOptions): Promise<LossReason | null> {
    const grant = this.#grant
    this.#givenUp = true
    if (grant.endedOnCluster && grant.release === null) return grant.lossReason
    this.#deps.grants.markReleased(grant)
    return releaseGrant(this.#deps, grant, options)
  }

  /** Throws where the signal has fired already: then nothing has changed. */
  #parseOptions(method: string, options: WaitOptions): RequestOptions {
    if (options.signal?.aborted) throw abortedError(options.signal, 'no')
    return parseCallOptions(this.#deps, method, options)
  }
}

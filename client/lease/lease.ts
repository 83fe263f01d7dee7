/**
 * The public API of a held lease: a grant and one generation of it. `grant-state.ts` decides how it ends.
 * Invariant: under running work, it renews in the background only up to that work's limit.
 */

import {
  checkName,
  type Duration,
  durationMs,
  durationText,
  formatDuration,
  type LossReason,
} from '@leasehold/protocol/core'
import { abortedError, brandError, checked, invalidArgument, LeaseholdError, LeaseLostError } from '../errors.js'
import { parseCallOptions, type RpcDeps } from '../rpc/call-options.js'
import type { RequestOptions } from '../rpc/request.js'
import { validityMs } from '../time/validity.js'
import type { HandoverOptions, RunOptions, WaitOptions } from '../types.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { CHECKS_PER_TTL, prepareForStalls, RENEW_AT } from './busy-renewal.js'
import type { EventLoopTurns } from './event-loop-turns.js'
import type { Grant } from './grant.js'
import { failureOfFinish, mayTransfer, rejectsWork } from './grant-state.js'
import type { GrantTable } from './grant-table.js'
import type { Handle } from './handle.js'
import { checkHandover, Handover, joinHandover } from './handover.js'
import { keepHeldUntil } from './recorded-grant.js'
import { DISPOSE_MS } from './release.js'
import { Countdown, parseRenewFor } from './renewal-limit.js'
import type { Renewer } from './renewal-status.js'
import { startRenewal, unlessAborted } from './renewals.js'
import type { Refusal } from './transfer.js'
import { checkResult, checkWork, runWork, throwIfCutShort, throwIfLost, type WorkDeps } from './with-lease.js'

const SIGNAL_OPTIONS: KnownOptions<Pick<WaitOptions, 'signal'>> = { signal: true }
const RUN_OPTIONS: KnownOptions<RunOptions> = { renewFor: true }

const NOT_KEPT = 'another attempt may have transferred the lease, so it cannot be used any more: release it'

/** The `failedRounds` of each grant that a partition's tenure holds. */
export const failedRoundsByGrant = new WeakMap<Grant, number>()

const DONE: Promise<void> = Promise.resolve()
/** `ensure()` gives up if this many renewals still leave less than `min`. */
const RENEWALS_MAX = 3

const minTooLargeError = (minMs: number, maxMs: number, ttlMs: number) =>
  invalidArgument(
    `min must be at most ${durationText(maxMs)} with a ttl of ${durationText(ttlMs)}, not ${durationText(minMs)}`,
  )

/** A renewal that has used up half of the TTL shows a stall or a slow cluster, which may pass, and not a wrong `min`. */
function shortRenewalsError(minMs: number, leftMs: number, ttlMs: number): LeaseholdError {
  if (leftMs >= ttlMs / 2) return minTooLargeError(minMs, leftMs, ttlMs)
  const detail = `cannot ensure ${durationText(minMs)}: renewals leave only ${formatDuration(leftMs)}, because the cluster is slow or this process stalls; retry, or raise ttl (${durationText(ttlMs)})`
  return new LeaseholdError('UNREACHABLE', detail, { executed: 'yes' })
}

/**
 * The work of `withLease()`, or with a `LeaseGroup` that of `withLeases()`. `signal` aborts, with the same reason, when
 * a lease ends or the caller's signal aborts. It also aborts when `renewFor` has passed, and for a handover.
 */
export type LeaseWork<T, Held = Lease> = (lease: Held, signal: AbortSignal) => Promise<T> | T

export interface LeaseDeps extends RpcDeps, WorkDeps {
  readonly grants: GrantTable
  readonly turns: EventLoopTurns
  /** Whether any endpoint uses TLS. */
  readonly usesTls: boolean
}

/** `NO_SUCH_WAITER`: a transfer failed because no acquire is waiting under the recipient's holder name. */
export class NotTransferredError extends LeaseholdError {
  override readonly name = 'NotTransferredError'
  /** The name of the lease. */
  readonly leaseName: string
  /**
   * The lease, which the caller still holds. It is a new object, because the original ended when the transfer began.
   * If another attempt to transfer it succeeded or got no reply, this lease has ended too, and should be released.
   */
  readonly kept: Lease

  constructor(detail: string, kept: Lease) {
    super('NO_SUCH_WAITER', detail, { executed: 'yes' })
    this.leaseName = kept.name
    this.kept = kept
  }
}

brandError(NotTransferredError, 'NotTransferredError')

/**
 * A held lease. Checks are local and cost two clock reads. One from `acquire()` is renewed only when you use it or for a
 * bounded `renewFor`, so work that is stuck loses it. A check fails before the cluster can grant the lease to another
 * holder, provided that clock rates differ by less than the client's `drift`.
 *
 * @example
 * ```ts
 * const lease = await client.acquire('billing/leader', { ttl: '10s' })
 * for (let batch = 0; batch < 100; batch++) {
 *   await lease.ensure('2s')
 *   await doWork(lease.token)
 * }
 * await lease.release()
 * ```
 */
export class Lease implements AsyncDisposable {
  readonly #deps: LeaseDeps
  readonly #grant: Grant
  readonly #handle: Handle
  /** The validity right after a renewal, and so the largest possible `min`. */
  readonly #fullMs: number
  /** The next generation, so that concurrent transfers that are all refused return the same object. */
  #kept: Lease | null = null
  /** The validity at which `ensure()` last found the event loop running. It checks once per millisecond. */
  #checkedAtMs = 0

  /** Internal. Use `acquire()`. */
  constructor(deps: LeaseDeps, grant: Grant, handle = grant.handle) {
    this.#deps = deps
    this.#grant = grant
    this.#handle = handle
    this.#fullMs = validityMs(grant.info.ttlMs, deps.drift)
  }

  /** Internal. */
  static grantOf(lease: Lease): Grant {
    return lease.#grant
  }

  /** Internal. */
  static handleOf(lease: Lease): Handle {
    return lease.#handle
  }

  /** Internal. Throws unless the lease accepts new work. */
  static checkOpen(lease: Lease): void {
    lease.#checkOpen()
  }

  /** The fields that a fence needs, so that `JSON.stringify(lease)` can be sent to the protected resource. */
  toJSON(): { name: string; holder: string; token: number; slot: number; slots: number } {
    return { name: this.name, holder: this.holder, token: this.token, slot: this.slot, slots: this.slots }
  }

  /** The name of the lease. */
  get name(): string {
    return this.#grant.info.name
  }
  /**
   * The fencing token, which increases with every grant in the cluster. Send it with each write to the protected
   * resource, so that the resource can reject a stale holder.
   */
  get token(): number {
    return this.#grant.info.token
  }
  /** The slot that the grant occupies: the lowest number, from 0, that no other holder had. It is below `slots`. */
  get slot(): number {
    return this.#grant.info.shared?.slot ?? 0
  }
  /** The most holders that the lease can have while this grant lasts. 1 means that the grant is exclusive. */
  get slots(): number {
    return this.#grant.info.shared?.slots ?? 1
  }
  /**
   * For a partition, how many of its rounds in a row have failed, also on other workers. Otherwise 0. Crashes and outages
   * count too, so this never justifies dropping a row.
   */
  get failedRounds(): number {
    return failedRoundsByGrant.get(this.#grant) ?? 0
  }
  /** A program may keep its own count under this name. That replaces the partition's. */
  set failedRounds(value: number) {
    Object.defineProperty(this, 'failedRounds', { value, writable: true, enumerable: true, configurable: true })
  }
  /** The holder name under which the lease was granted. */
  get holder(): string {
    return this.#grant.info.holder
  }
  /** The `meta` option of the acquire. Null if it had none, and for a resumed lease that this client did not hold. */
  get meta(): string | null {
    return this.#grant.info.meta
  }
  /** How long the grant lasts after each renewal. */
  get ttlMs(): number {
    return this.#grant.info.ttlMs
  }
  /** Why the lease ended, or null if no end has been noticed yet. Reading it does not check the clock. */
  get lost(): LossReason | null {
    return this.#handle.lossReason
  }

  /** How long the lease can still be relied on, in whole milliseconds, or 0 once it is lost. No I/O; never throws. */
  remainingMs(): number {
    return this.#handle.remainingMs()
  }

  /**
   * Checks that the lease is still held, with at least `min` left. Does no I/O and does not renew.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease is lost or has less than `min` left.
   * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if `min` is more than a renewal could provide.
   * @example
   * ```ts
   * lease.assert('500ms')
   * await doWork(lease.token)
   * ```
   */
  assert(min?: Duration): void {
    const leftMs = this.#handle.remainingMs()
    if (leftMs === 0) throw this.#handle.lost
    if (min === undefined || leftMs >= this.#minMs(min)) return
    const detail = `lease ${this.name} has ${formatDuration(leftMs)} left, but assert() requires ${durationText(this.#minMs(min))}; call ensure() first, or raise the \`min\` option of lead()`
    throw new LeaseLostError(this.name, this.token, 'expired', 'no', detail)
  }

  /**
   * Resolves once the lease has at least `min` left. Call it before each unit of work.
   *
   * If enough is left, it resolves at once, and also starts a renewal if less than half of the TTL is left (three
   * quarters with TLS), or earlier if the event loop is often blocked. Otherwise it waits for a renewal. After
   * synchronous steps it first lets the event loop run, and gives renewals in flight up to 250 ms to complete. Keep each
   * step under a twentieth of the TTL.
   *
   * It starts the default `renewFor` of the running work over, so work that keeps calling it can run indefinitely.
   * Once `renewFor` has passed, it does not renew.
   *
   * @param min - The validity that the next unit of work needs, 1 ms by default. It can be at most the TTL less the client's
   * `drift`, so just under 90% of it by default.
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease is lost, a handover has aborted its work's signal, or
   * `renewFor` has passed and less than `min` is left.
   * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if renewals cannot provide `min`, or `UNREACHABLE` if that is
   * because they take over half of the TTL. Also `ABORTED`, or the error of a renewal that failed while the lease was
   * still valid.
   * @example
   * ```ts
   * await lease.ensure('2s')
   * await doWork(lease.token)
   * ```
   */
  ensure(min: Duration = 1, options?: Pick<WaitOptions, 'signal'>): Promise<void> {
    if (options !== undefined) {
      try {
        checkOptionNames('ensure', options, SIGNAL_OPTIONS)
      } catch (error) {
        return Promise.reject(error)
      }
      if (options.signal?.aborted) return Promise.reject(abortedError(options.signal, 'no'))
    }
    const { handover } = this.#grant
    if (handover?.interruption) return Promise.reject(handover.interruption)
    const minMs = knownDurationMs(min)
    const leftMs = this.#handle.remainingMs()
    this.#grant.recordUse(leftMs)
    if (leftMs > 0 && minMs >= 0 && leftMs >= minMs && this.#mayProceed(leftMs)) return DONE
    return this.#ensure(min, options)
  }

  /**
   * Renews now, however much is left, or joins the renewal in flight. Like {@link Lease.ensure}, it starts a default
   * `renewFor` over.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease is lost before the renewal completes, or `renewFor` has passed.
   * @throws {@link LeaseholdError} `ABORTED`, or the error of a renewal that failed while the lease was still valid.
   */
  async renew(options?: Pick<WaitOptions, 'signal'>): Promise<void> {
    checkOptionNames('renew', options, SIGNAL_OPTIONS)
    if (options?.signal?.aborted) throw abortedError(options.signal, 'no')
    const leftMs = this.#handle.remainingMs()
    if (leftMs === 0) throw this.#handle.lost
    this.#grant.recordUse(leftMs)
    await this.#renew(leftMs, options?.signal)
  }

  /**
   * Returns a signal that aborts when the lease expires, is revoked, or is released or transferred. Its reason is the
   * {@link LeaseLostError}. From the first call on, the client keeps a connection open to learn of a revocation. That
   * neither renews the lease nor keeps the process alive.
   *
   * @example
   * ```ts
   * await doWork(lease.token, lease.lostSignal())
   * ```
   */
  lostSignal(): AbortSignal {
    return this.#handle.sharedLossSignal()
  }

  /**
   * Marks work as in flight until the result is disposed. `handover()` and `close({ release: true })` wait for it.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease is lost.
   * @throws {@link LeaseholdError} `CLOSED` if a handover has begun.
   * @example
   * ```ts
   * using held = lease.hold()
   * await doWork(lease.token)
   * ```
   */
  hold(): Disposable {
    this.#checkOpen()
    this.#grant.startWork(null)
    let isHeld = true
    return {
      [Symbol.dispose]: () => {
        if (!isHeld) return
        isHeld = false
        this.#grant.endWork(null)
      },
    }
  }

  /**
   * Runs `work` as work in flight, like {@link Lease.hold}, and passes it a signal that aborts when the lease ends or
   * `renewFor` has passed. It does not release the lease. Throws what `hold` or `work` throws.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease was lost before `work` returned, or `renewFor` or `close()`
   * had aborted its signal.
   * @example
   * ```ts
   * await lease.run((signal) => doWork(lease.token, signal), { renewFor: '20m' })
   * ```
   */
  async run<T>(work: (signal: AbortSignal) => Promise<T> | T, options: RunOptions = {}): Promise<T> {
    const countdown = parseRun(work, options)
    this.#checkOpen()
    const grant = this.#grant
    const result = await (countdown === null
      ? this.#runUnrenewed(work)
      : runWork(this.#deps, [grant], { countdown, rejectsIfCutShort: true }, work))
    throwIfLost([grant])
    return result
  }

  /** The signal is the lease's own, so it also aborts after the work has returned. */
  async #runUnrenewed<T>(work: (signal: AbortSignal) => Promise<T> | T): Promise<T> {
    const grant = this.#grant
    grant.startWork(null)
    try {
      const signal = this.lostSignal()
      const result = checkResult(await work(signal))
      throwIfCutShort([grant], signal)
      return result
    } finally {
      grant.endWork(null)
    }
  }

  /**
   * Releases the lease. It ends locally as soon as this is called. Calling it again gives the same result.
   *
   * @returns True if the caller still held the lease, false if it had already ended.
   * @throws {@link LeaseholdError} such as `UNREACHABLE` if there is no reply in time. The client keeps retrying the
   * release, and another call waits for that.
   */
  async release(options: WaitOptions = {}): Promise<boolean> {
    const callOptions = this.#parseOptions('release', options)
    // The work of `runOnce()` releases its lease to let another caller try.
    keepHeldUntil(this.#grant, null)
    return (await this.#grant.release(callOptions)) === null
  }

  /**
   * Releases the lease, and verifies that it was held until now. Use it after work that needed the lease throughout. If
   * the cluster does not reply, the local clock decides.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease had already ended, so that another holder may have
   * overlapped with the work. The holder's own release or transfer is no loss, and does not hide an earlier one.
   */
  async finish(options: WaitOptions = {}): Promise<void> {
    const callOptions = this.#parseOptions('finish', options)
    const grant = this.#grant
    grant.expireIfDue()
    const before = grant.state
    const reply = await grant.releaseAfterWork(callOptions)
    const reason = failureOfFinish(before, this.#handle.generation, reply)
    if (reason !== null) throw reason === this.lost ? this.#handle.lost : grant.errorFor(reason)
  }

  /**
   * Transfers the lease to the acquire that is waiting under the holder name `to`. It ends locally as soon as this is
   * called: the work's signal aborts and renewals stop, even if the transfer then fails.
   *
   * If the recipient is not waiting, the error's `kept` is a new handle for the lease. Retry the transfer with it, or
   * continue in `kept.run()` with `renewFor`. `withLease()` and `lead()` release that handle when their work ends.
   *
   * If there is no reply, repeat the transfer or release the lease.
   *
   * @throws {@link NotTransferredError} `NO_SUCH_WAITER` if no such acquire is waiting. Its `kept` is the lease, still
   * held unless another attempt may have transferred it. Concurrent transfers throw this once all have ended.
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease had already ended.
   * @example
   * ```ts
   * await lease.transfer('billing-green')
   * ```
   */
  async transfer(to: string, options: WaitOptions = {}): Promise<void> {
    const recipient = checked(() => checkName(to, 'to'))
    const callOptions = this.#parseOptions('transfer', options)
    this.#checkTransferable()
    const refusal = await this.#grant.transfer(recipient, callOptions)
    if (refusal !== null) throw this.#refusalError(refusal)
  }

  /**
   * Steps down gracefully: waits for the work in flight, and then releases the lease or transfers it to `to`. Call it
   * from outside the work, such as in a signal handler. The lease is renewed during the wait, and new calls of
   * {@link Lease.run} and {@link Lease.hold} throw `CLOSED`. Afterwards, `lead()` campaigns again. A second call during
   * a handover joins the first, and its options are ignored.
   *
   * The wait also ends if the lease is lost, or once `drain` has passed. The handover then frees the lease anyway, so
   * the next holder may overlap with the work.
   *
   * The work of `withLease()`, `withLeases()` or a round of `lead()` is in flight too. Its signal aborts once all other
   * work has stopped. The handover does not wait for that work if it is the caller.
   *
   * To transfer a lease at shutdown, start the handover before `close({ release: true })`. If `close()` gives up on the
   * work, the handover throws `CLOSED`, and the lease is left to expire.
   *
   * @returns True if all work had stopped in time.
   * @throws {@link LeaseholdError} `ABORTED` if `signal` aborts during the wait, in which case the lease is kept and
   * accepts work again. Otherwise, what `release` or `transfer` throws.
   * @example
   * ```ts
   * const drained = await lease.handover({ drain: '5s', to: 'billing-green' })
   * ```
   */
  async handover(options: HandoverOptions = {}): Promise<boolean> {
    if (options?.signal?.aborted) throw abortedError(options.signal, 'no')
    const grant = this.#grant
    const args = checkHandover(this.#deps, options)
    if (grant.handover !== null) return joinHandover(grant, grant.handover)
    if (args.to !== null) this.#checkTransferable()
    return new Handover(this.#deps, grant, args, (refusal) => this.#refusalError(refusal)).result
  }

  /** Releases the lease at the end of an `await using` block. Waits at most 2 s, and warns instead of throwing. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#grant.releaseAfterWork({ timeoutMs: DISPOSE_MS })
  }

  #checkOpen(): void {
    this.assert()
    if (rejectsWork(this.#grant.state))
      throw new LeaseholdError('CLOSED', `${this.name} is being handed over`, { executed: 'no' })
  }

  #checkTransferable(): void {
    const grant = this.#grant
    grant.handover?.cancelIfAborted()
    grant.expireIfDue()
    if (grant.handle !== this.#handle || !mayTransfer(grant.state)) throw this.#handle.lost
  }

  #refusalError({ detail, handle }: Refusal): NotTransferredError {
    if (handle === this.#handle) return new NotTransferredError(`${detail}; ${NOT_KEPT}`, this)
    this.#kept ??= createLease(this.#deps, this.#grant, handle)
    return new NotTransferredError(detail, this.#kept)
  }

  /** Starts a renewal if one is due. Returns false if the event loop must run first. */
  #mayProceed(leftMs: number): boolean {
    const grant = this.#grant
    if (leftMs < grant.info.ttlMs / 2) this.#startRenewal(leftMs)
    if (leftMs === this.#checkedAtMs) return true
    this.#renewEarly(leftMs)
    if (this.#deps.turns.isBlocked(grant)) return false
    this.#checkedAtMs = leftMs
    return true
  }

  /** Other code may block the event loop even while the caller waits, so that a reconnect takes several of its steps. */
  #renewEarly(leftMs: number): void {
    const grant = this.#grant
    const { ttlMs } = grant.info
    const busyAtMs = Math.min(prepareForStalls(this.#deps, ttlMs), this.#fullMs - ttlMs / CHECKS_PER_TTL)
    // With TLS, half of the TTL is too short for a reconnect that begins only after the first stall.
    const dueAtMs = Math.max(busyAtMs, this.#deps.usesTls ? this.#fullMs * RENEW_AT : 0)
    if (leftMs < dueAtMs) this.#startRenewal(leftMs)
  }

  #startRenewal(leftMs: number): void {
    const grant = this.#grant
    if (grant.renewals.inFlight === null && this.#overrun === undefined) startRenewal(this.#deps, grant, leftMs)
  }

  /** The timer whose limit the work has outlasted. That ends renewal on use too, or an endless loop would keep the lease. */
  get #overrun(): Renewer | undefined {
    return this.#grant.renewals.findOverrun(this.#deps.timeline.mark())
  }

  async #ensure(min: Duration, options: Pick<WaitOptions, 'signal'> | undefined): Promise<void> {
    const minMs = this.#minMs(min)
    const grant = this.#grant
    for (let renewals = 0, paused = false; ;) {
      const leftMs = this.#handle.remainingMs()
      if (leftMs === 0) throw this.#handle.lost
      if (grant.handover?.interruption) throw grant.handover.interruption
      if (leftMs >= minMs) {
        if (this.#mayProceed(leftMs) || paused) return
        paused = true
        await unlessAborted(this.#deps.turns.pause(leftMs - minMs), options?.signal)
        continue
      }
      // Replies are too slow for this `min`, or the local clocks are. Continuing would renew forever.
      if (renewals++ === RENEWALS_MAX) throw shortRenewalsError(minMs, leftMs, this.ttlMs)
      await this.#renew(leftMs, options?.signal)
    }
  }

  async #renew(leftMs: number, signal: AbortSignal | undefined): Promise<void> {
    const overrun = this.#overrun
    if (overrun !== undefined) throw overrun.limitError(leftMs)
    try {
      await unlessAborted(startRenewal(this.#deps, this.#grant, leftMs).wait(), signal)
    } finally {
      // The lease may have ended while the renewal was in flight. That takes precedence over any answer or error.
      this.assert()
    }
  }

  /** `min` in milliseconds. Throws INVALID_ARGUMENT if no renewal could provide that much. */
  #minMs(min: Duration): number {
    const minMs = checked(() => cachedDurationMs(min, 'min'))
    if (minMs <= this.#fullMs) return minMs
    throw minTooLargeError(minMs, this.#fullMs, this.ttlMs)
  }

  /** Throws before anything changes if the signal is already aborted. */
  #parseOptions(method: string, options: WaitOptions): RequestOptions {
    if (options?.signal?.aborted) throw abortedError(options.signal, 'no')
    return parseCallOptions(this.#deps, method, options)
  }
}

/** Releases a lease whose work has ended. Returns the error if it was lost before that, and never throws. */
export async function releaseAndFindLoss(lease: Lease): Promise<LeaseLostError | null> {
  await lease[Symbol.asyncDispose]()
  // The reply may be the first news of a revocation.
  return Lease.grantOf(lease).lossReport?.error ?? null
}

/** Validates the arguments of `run()`, and returns the countdown of its `renewFor`, or null. */
export function parseRun(work: unknown, options: RunOptions): Countdown | null {
  checkWork(work, 'the first argument of run(), before its options')
  checkOptionNames('run', options, RUN_OPTIONS)
  const renewFor = options?.renewFor
  return renewFor === undefined ? null : new Countdown({ kind: 'nested', forMs: parseRenewFor(renewFor) }, [])
}

// Calls such as ensure('2s') are on the application's hot path, so the last parsed string is cached.
let lastText = ''
let lastMs = 0

/** The milliseconds of a number or of the cached string, or NaN for any other string. Validates nothing. */
function knownDurationMs(value: Duration): number {
  if (typeof value === 'number') return value
  return value === lastText ? lastMs : Number.NaN
}

/** Like the protocol's `durationMs`, but skips parsing if the string is the same as last time. */
function cachedDurationMs(value: Duration, field: string): number {
  if (value === lastText) return lastMs
  const ms = durationMs(value, field)
  if (typeof value === 'string') {
    lastText = value
    lastMs = ms
  }
  return ms
}

/** Outside the class, because esbuild renames a class that refers to itself, and users would see `_Lease` in logs. */
const createLease = (deps: LeaseDeps, grant: Grant, handle: Handle): Lease => new Lease(deps, grant, handle)

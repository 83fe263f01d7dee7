/**
 * Refunds allowances that were charged for takes whose callers got no admission. A rate forgets such a charge soon, but
 * an allowance would bill it. Each take in doubt gets one more attempt, which only finds out whether it was charged.
 */

import { encodeRequest, OK, OP, QUOTA_OPS, TAKE, type TakeRequest } from '@leasehold/protocol'
import type { LeaseholdError } from '../errors.js'
import { CallbackCall } from '../rpc/call.js'
import type { Timer } from '../time/clocks.js'
import { NO_CONTEXT } from '../util/context.js'
import { warnOnce } from '../util/unknown-options.js'
import { knowsAllowances, type MemberDeps } from './allowance-support.js'
import { type Adjustment, adjustmentArgs, newAdjustmentId } from './key-adjustments.js'
import { TakeCall } from './take-call.js'
import type { Admission } from './types.js'

/** Half of the time for which the cluster remembers a take or a refund. */
const RETRY_MS = 300_000
/** How long `close` waits, and how long a refund keeps the process alive. */
const CLOSE_MS = 1_000
const LOOKUPS_MAX = 64
/** Further takes stay charged, if they were. */
const BACKLOG_MAX = 10_000
const SHELVED_MAX = 1_000
const QUOTAS_MAX = 10_000
const TOO_LATE = 'the cluster did not respond in time'

type Deps = MemberDeps & { readonly connections: { readonly open: boolean } }

class LookupCall extends TakeCall {
  override readonly paced = false
  override readonly persistent = true
  override keepAlive = false
  override context = NO_CONTEXT
  readonly #deps: MemberDeps

  constructor(deps: MemberDeps, earlier: TakeCall) {
    super(earlier.take, earlier)
    this.#deps = deps
  }

  override fields(): readonly unknown[] {
    if (!knowsAllowances(this.#deps)) throw new Error('a cluster with an older member has no allowances')
    return encodeRequest(QUOTA_OPS.take, { take: this.take, abandoned: true })
  }
}

export class AbandonedTakes {
  readonly #deps: Deps
  /** Whether each quota counts usage, as of the last reply that showed it. */
  readonly #counted = new Map<string, boolean>()
  readonly #backlog: { readonly call: TakeCall; readonly untilMs: number }[] = []
  /** Takes in doubt from quotas that had only rates. The next reply shows whether an allowance had been added. */
  #shelved: { readonly call: TakeCall; readonly untilMs: number }[] = []
  readonly #pending = new Set<Promise<unknown>>()
  #lookups = 0

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** Whether the quota has allowances, or undefined if no reply has shown it. */
  isCounted(quota: string): boolean | undefined {
    // Before the first connection, it is not known whether the members support allowances.
    if (this.#deps.session.clusterId === null) return undefined
    return knowsAllowances(this.#deps) && this.#counted.get(quota)
  }

  observe({ mode, items }: TakeRequest, admission: Admission): void {
    const { quota, key } = items[0]!
    if (key === null || items.length > 1) return
    const counted = admission.admitted
      ? admission.takenAtMs !== undefined
      : admission.limits?.some(({ kind }) => kind === 'allowance') === true
    const isCharged = admission.admitted && admission.how === 'key' && mode <= TAKE.upTo
    if (!counted && !isCharged) return
    if (this.#counted.size > QUOTAS_MAX) this.#counted.clear()
    const isNewlyCounted = counted && this.#counted.get(quota) === false
    this.#counted.set(quota, counted)
    if (!isNewlyCounted) return
    const nowMs = this.#deps.clocks.monotonicMs()
    const recent = this.#shelved.filter(({ untilMs }) => untilMs > nowMs)
    this.#shelved = recent.filter(({ call }) => !this.concerns(call))
    this.#backlog.push(...recent.filter(({ call }) => this.concerns(call)))
    this.#advance()
  }

  /** Whether allowances may have been charged for a call that has ended, without its result showing it. */
  concerns({ inDoubt, take: { mode, items } }: TakeCall): boolean {
    return (
      inDoubt && mode <= TAKE.upTo && items.some(({ quota, key }) => key !== null && this.isCounted(quota) !== false)
    )
  }

  /** Takes over a call that has ended, and that nobody will continue. */
  add(call: TakeCall): void {
    if (!call.inDoubt) return
    const entry = { call, untilMs: this.#deps.clocks.monotonicMs() + RETRY_MS }
    if (!this.concerns(call)) {
      if (call.take.mode <= TAKE.upTo && this.#shelved.push(entry) > SHELVED_MAX) this.#shelved.shift()
    } else if (this.#backlog.length >= BACKLOG_MAX) this.#warn(call, 'too many refunds are pending')
    else this.#backlog.push(entry)
    this.#advance()
  }

  /** Refunds or settles counted tokens, and retries through an outage. Resolves with whether it succeeded. */
  refund(adjustment: Adjustment, request = newAdjustmentId(this.#deps)): Promise<boolean> {
    const { calls, clocks } = this.#deps
    let timer: Timer
    const refunded = new Promise<boolean>((resolve) => {
      const call = new CallbackCall({
        op: OP.keyChange,
        persistent: true,
        keepAlive: true,
        fields: () => encodeRequest(QUOTA_OPS.keyChange, adjustmentArgs(this.#deps, adjustment, request)),
        answered: (code) => resolve(code === OK),
        failed: () => resolve(false),
      })
      calls.submit(call, clocks.monotonicMs() + RETRY_MS)
      timer = clocks.after(CLOSE_MS, () => calls.setKeepAlive(call, false))
    })
    return this.track(refunded.finally(() => timer.cancel()))
  }

  /** Waits briefly for the lookups and refunds in flight. */
  async close(): Promise<void> {
    if (this.#pending.size === 0 || !this.#deps.connections.open) return
    await new Promise<void>((resolve) => {
      const timer = this.#deps.clocks.after(CLOSE_MS, resolve)
      timer.hold(true)
      void Promise.allSettled(this.#pending).then(() => {
        timer.cancel()
        resolve()
      })
    })
  }

  /** Makes `close` wait for `work`. */
  track<T>(work: Promise<T>): Promise<T> {
    this.#pending.add(work)
    return work.finally(() => this.#pending.delete(work))
  }

  #advance(): void {
    while (this.#lookups < LOOKUPS_MAX && this.#backlog.length > 0) {
      const { call, untilMs } = this.#backlog.shift()!
      if (untilMs > this.#deps.clocks.monotonicMs()) void this.track(this.#lookUp(call, untilMs))
      else this.#warn(call, TOO_LATE)
    }
  }

  #warn({ take }: TakeCall, reason: string): void {
    const detail = `an abandoned take from ${take.items.map(({ quota }) => quota).join(', ')} may stay charged: ${reason}`
    warnOnce(this.#deps, detail, detail)
  }

  async #lookUp(earlier: TakeCall, untilMs: number): Promise<void> {
    const call = new LookupCall(this.#deps, earlier)
    const { mode, items } = call.take
    this.#lookups++
    this.#deps.calls.submit(call, untilMs)
    const admission = await call.result.catch(({ code }: LeaseholdError) => {
      if (code === 'CLOSED' && items.some(({ quota }) => this.isCounted(quota)))
        this.#warn(call, 'the client was closed')
      return null
    })
    if (admission === null && this.#deps.clocks.monotonicMs() >= untilMs) this.#warn(call, TOO_LATE)
    if (admission?.admitted && admission.takenAtMs !== undefined) {
      const { taken, takenAtMs } = admission
      for (const { quota, key, cost, plan } of items) {
        const charged = mode === TAKE.upTo ? taken : cost
        const estimate = admission.estimate && charged
        if (key !== null && !(await this.refund({ quota, key, tokens: -charged, plan, takenAtMs, estimate })))
          this.#warn(call, 'its refund failed')
      }
    }
    this.#lookups--
    this.#advance()
  }
}

/**
 * Acquiring: one request until it is granted, refused, or given up. An offer is claimed at once, and its validity counts
 * from the claim. Never leaves a grant behind that nobody here knows of: what is given up is cancelled, and the
 * request's number stays unanswered until then.
 */

import {
  checkLockDelayMs,
  checkMeta,
  checkName,
  checkPriority,
  checkTtlMs,
  checkWaitMs,
  durationMs,
  ERRORS,
  type GrantedFields,
  type HeldFields,
  LIMITS,
  OFFERED,
  type OfferedFields,
  OK,
  OP,
} from '@leasehold/protocol/core'
import { aborted, checked, LeaseHeldError, LeaseholdError } from '../errors.js'
import { Call } from '../rpc/call.js'
import { parseCallOptions, WAIT_OPTIONS } from '../rpc/call-options.js'
import { type AskOptions, grantError } from '../rpc/request.js'
import { pause, type SleepDeps } from '../time/sleep.js'
import type { Mark } from '../time/validity.js'
import type { AcquireOptions } from '../types.js'
import { onAbort } from '../util/abort.js'
import type { Known } from '../util/unknown-options.js'
import type { Cancels } from './acquire-cancellation.js'
import { Grant, type GrantDeps } from './grant.js'
import { Lease, type LeaseDeps } from './lease.js'
import { claim } from './renewals.js'

export interface AcquireDeps extends LeaseDeps, GrantDeps, SleepDeps {
  /** The default holder name. */
  readonly holder: string
  readonly cancellations: Cancels
}

/** Checked arguments of one acquire. */
export interface Wanted {
  readonly name: string
  readonly holder: string
  readonly ttlMs: number
  readonly waitMs: number
  readonly priority: number
  readonly lockDelayMs: number
  readonly meta: string | null
  readonly asked: AskOptions
}

const OPTIONS: Known<AcquireOptions> = {
  ttl: true,
  wait: true,
  priority: true,
  holder: true,
  lockDelay: true,
  meta: true,
  ...WAIT_OPTIONS,
}

/** Throws INVALID_ARGUMENT or TOO_LARGE naming the field. */
export function checkAcquire(deps: AcquireDeps, name: unknown, options: AcquireOptions): Wanted {
  const asked = parseCallOptions(deps, 'acquire', options, OPTIONS)
  return checked(() => ({
    name: checkName(name, 'name'),
    holder: checkName(options.holder ?? deps.holder, 'holder'),
    ttlMs: checkTtlMs(options.ttl === undefined ? LIMITS.ttlMsDefault : durationMs(options.ttl, 'ttl'), 'ttl'),
    waitMs: checkWaitMs(durationMs(options.wait ?? 0, 'wait'), 'wait'),
    priority: checkPriority(options.priority ?? 0),
    lockDelayMs: checkLockDelayMs(durationMs(options.lockDelay ?? 0, 'lockDelay'), 'lockDelay'),
    meta: checkMeta(options.meta ?? null),
    asked,
  }))
}

interface Answer {
  readonly code: number
  readonly fields: readonly unknown[]
  readonly mark: Mark
}

class AcquireCall extends Call {
  override readonly op = OP.acquire
  override readonly timed = true
  override readonly deferrable = true
  readonly seq: number
  readonly #deps: AcquireDeps
  readonly #wanted: Wanted
  readonly #waitEndMs: number
  readonly #resolve: (answer: Answer) => void
  readonly #reject: (error: LeaseholdError) => void
  #knownMs = -1

  constructor(
    deps: AcquireDeps,
    wanted: Wanted,
    waitEndMs: number,
    resolve: (answer: Answer) => void,
    reject: (error: LeaseholdError) => void,
  ) {
    super()
    this.criticality = wanted.asked.criticality ?? null
    this.seq = deps.session.open()
    this.#deps = deps
    this.#wanted = wanted
    this.#waitEndMs = waitEndMs
    this.#resolve = resolve
    this.#reject = reject
  }

  override queuedForMs(): number {
    return Math.max(0, this.#waitEndMs - this.#deps.clocks.monotonicMs())
  }

  override fields(): readonly unknown[] {
    const { session } = this.#deps
    // Of the first attempt, whatever is known by now: with it the cluster judges whether the request is stale.
    if (this.#knownMs < 0) this.#knownMs = session.knownMs() ?? 0
    const { name, holder, ttlMs, priority, lockDelayMs, meta } = this.#wanted
    const waitMs = this.#wanted.waitMs === 0 ? 0 : Math.ceil(this.queuedForMs())
    return [this.seq, session.lowest, this.#knownMs, name, holder, ttlMs, waitMs, priority, lockDelayMs, meta]
  }

  override answered(code: number, fields: readonly unknown[], mark: Mark): void {
    this.#resolve({ code, fields, mark })
  }

  override failed(error: LeaseholdError): void {
    this.forget()
    this.#reject(error)
  }

  /** No answer is waited for any more. */
  forget(): void {
    if (this.executed === 'no') this.#deps.session.answered(this.seq)
    else this.#deps.cancellations.giveUp(this.seq)
  }
}

/** Resolves with the lease, or throws LeaseHeldError, LeaseLostError, ABORTED, or what kept it from an answer. */
export async function acquire(deps: AcquireDeps, wanted: Wanted): Promise<Lease> {
  const waitEndMs = deps.clocks.monotonicMs() + wanted.waitMs
  for (;;) {
    const { call, answer } = await request(deps, wanted, waitEndMs)
    if (answer.code !== OK && answer.code !== OFFERED) {
      deps.session.answered(call.seq)
      throw outcome(wanted.name, answer)
    }
    const grant = grantOf(deps, wanted, answer)
    if (answer.code === OK) {
      grant.renewed(answer.mark, answer.fields as GrantedFields)
      if (grant.usable) {
        deps.session.answered(call.seq)
        return new Lease(deps, grant)
      }
    }
    const withinMs = answer.code === OK ? grant.is.ttlMs : (answer.fields as OfferedFields)[1]
    try {
      await claim(deps, grant, withinMs, wanted.asked.signal)
      deps.session.answered(call.seq)
      return new Lease(deps, grant)
    } catch (error) {
      deps.cancellations.giveUp(call.seq)
      // The offer lapsed on its way, or the claim's answer did not come: back into the queue for what is left of the wait.
      const lapsed = error instanceof LeaseholdError && (error.retryable || error.code === 'LEASE_LOST')
      if (!lapsed || deps.clocks.monotonicMs() >= waitEndMs) throw error
    }
  }
}

/** Sends one acquire and waits for its final answer. Its sequence number stays unanswered when this resolves. */
function request(deps: AcquireDeps, wanted: Wanted, waitEndMs: number): Promise<{ call: AcquireCall; answer: Answer }> {
  const { signal, timeoutMs } = wanted.asked
  if (signal?.aborted) return Promise.reject(aborted(signal, 'no'))
  return new Promise((resolve, reject) => {
    const stop = onAbort(signal, () => {
      deps.calls.withdraw(call)
      call.forget()
      reject(aborted(signal!, call.executed))
    })
    const answered = (answer: Answer) => {
      stop()
      resolve({ call, answer })
    }
    const failed = (error: LeaseholdError) => {
      stop()
      // One that was held back has cost no member anything: it is put off for as long as it may wait.
      const pauseMs = error.code === 'OVERLOADED' && call.attempt === 0 ? (error.retryAfterMs ?? 0) : 0
      if (pauseMs === 0 || pauseMs >= call.queuedForMs()) reject(error)
      else resolve(pause(deps, pauseMs, signal).then(() => request(deps, wanted, waitEndMs)))
    }
    const call = new AcquireCall(deps, wanted, waitEndMs, answered, failed)
    deps.calls.submit(call, Math.max(waitEndMs, deps.clocks.monotonicMs()) + timeoutMs)
  })
}

function grantOf(deps: GrantDeps, wanted: Wanted, answer: Answer): Grant {
  const { name, meta } = wanted
  const [token, second] = answer.fields as GrantedFields
  const offered = answer.code === OFFERED
  const ttlMs = offered ? (answer.fields as OfferedFields)[2] : second
  const holder = offered ? wanted.holder : (answer.fields as GrantedFields)[4]
  return new Grant(deps, { name, token, holder, meta, ttlMs }, answer.mark)
}

function outcome(name: string, { code, fields }: Answer): LeaseholdError {
  if (code !== ERRORS.LEASE_HELD.wire) return grantError(name, code, fields)
  const [holder, remainingMs, meta] = fields as HeldFields
  return new LeaseHeldError(name, holder, remainingMs, meta)
}

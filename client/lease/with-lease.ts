/** Runs work under one or more leases: gives it an abort signal, renews for `renewFor`, and warns of an expiry. */

import { invalidArgument, type LeaseLostError } from '../errors.js'
import { onAbort } from '../util/abort.js'
import { currentContext } from '../util/context.js'
import type { ActiveWork, Task } from './active-work.js'
import { lossAfterClose, warnIfExpiredAfterClose } from './after-close.js'
import { BoundedRenewal, type BoundedRenewalDeps } from './bounded-renewal.js'
import { type Grant, wasLost } from './grant.js'
import { isAbortError, wasGivenUp } from './work-errors.js'

const UNRENEWED = 'Call ensure() between its steps, or set renewFor to the longest that the work may take'

export interface WorkDeps extends BoundedRenewalDeps {
  readonly activeWork: ActiveWork
  readonly warn: (detail: string) => void
}

export interface WorkOptions {
  readonly signal?: AbortSignal | undefined
  readonly renewForMs: number | null
  /** The application's function, for `withLease()` and `lead()`. A handover aborts its signal before it waits for it. */
  readonly main?: object
}

/** Throws INVALID_ARGUMENT unless `work` is a function. Called before the acquire, so that the mistake shows at once. */
export function checkWork(work: unknown, position = 'the third argument after name and options'): void {
  if (typeof work !== 'function') throw invalidArgument(`work must be a function, ${position}`)
}

/** Settles like `work`. It neither releases the grants nor reports their loss, except through the signal. */
export async function runWork<T>(
  deps: WorkDeps,
  grants: readonly Grant[],
  { signal: caller, renewForMs, main }: WorkOptions,
  work: (signal: AbortSignal) => Promise<T> | T,
): Promise<T> {
  const stop = new AbortController()
  const context = currentContext()
  const cleanups: (() => void)[] = []
  /** The reasons that come from the leases, not from the caller. */
  const losses: unknown[] = []
  const lose = (reason: unknown) => {
    losses.push(reason)
    stop.abort(reason)
  }
  const frame = async (): Promise<T> => await work(stop.signal)
  const interrupt = (reason: Error): void => context.runInAsyncScope(() => lose(reason))
  const task: Task = { main: main === undefined ? null : { frame, source: main, interrupt } }
  for (const grant of grants) {
    const ended = (): void =>
      context.runInAsyncScope(() => {
        warnIfExpired(deps, grant)
        lose(grant.lost)
      })
    if (grant.addLossListener(ended)) cleanups.push(() => grant.removeLossListener(ended))
    else lose(grant.lost)
    deps.activeWork.enter(grant.info.token, task)
    if (main !== undefined) grant.ending.followsMainWork = true
    if (renewForMs === null) continue
    const renewal = new BoundedRenewal(deps, grant, renewForMs, lose)
    cleanups.push(() => renewal.stop())
  }
  if (caller?.aborted) stop.abort(caller.reason)
  cleanups.push(onAbort(caller, () => context.runInAsyncScope(() => stop.abort(caller!.reason))))
  try {
    return await frame()
  } catch (error) {
    // Any other error is the application's own, even if the signal caused it.
    const reason = isAbortError(error) ? error.cause : error
    if (!losses.includes(reason)) throw error
    // A signal has only its first reason, and a handover must not hide a later loss.
    throw (wasGivenUp(reason) && grants.map(detectLoss).find(Boolean)) || reason
  } finally {
    // Work that blocked the event loop ends before the timer of an expiry can fire.
    for (const grant of grants) {
      detectLoss(grant)
      warnIfExpiredAfterClose(deps, grant)
    }
    for (const cleanup of cleanups) cleanup()
    for (const grant of grants) deps.activeWork.leave(grant.info.token, task)
  }
}

/**
 * Calls `next` once no handover or `close()` is waiting for work under the grants, at once if none is. Until then it
 * renews them, for at most `renewForMs`.
 */
export async function afterDrains<T>(
  deps: WorkDeps,
  grants: readonly Grant[],
  renewForMs: number,
  next: () => T | Promise<T>,
): Promise<T> {
  const { activeWork } = deps
  const findDraining = (): Grant | undefined => grants.find(({ info }) => activeWork.isDraining(info.token))
  let draining = findDraining()
  if (draining === undefined) return await next()
  const renewals = renewForMs > 0 ? grants.map((grant) => new BoundedRenewal(deps, grant, renewForMs, () => {})) : []
  for (; draining !== undefined; draining = findDraining()) await activeWork.drainEnded(draining.info.token)
  for (const renewal of renewals) renewal.stop()
  return await next()
}

/** The error if the grant was lost before its holder gave it up. */
function lossOf(grant: Grant): LeaseLostError | null {
  if (wasLost(grant)) return grant.lost
  const { kept } = grant.ending
  return kept !== null && wasLost(kept) ? kept.lost : lossAfterClose(grant)
}

/** Like `lossOf`, but first records an expiry that no timer has noticed. */
export function detectLoss(grant: Grant): LeaseLostError | null {
  grant.remainingMs()
  grant.ending.kept?.remainingMs()
  grant.ending.standIn?.remainingMs()
  return lossOf(grant)
}

/** Throws LeaseLostError if a grant was lost. */
export function throwIfLost(grants: readonly Grant[]): void {
  for (const grant of grants) {
    const lost = lossOf(grant)
    if (lost !== null) throw lost
  }
}

/** Work in flight watches only the grant that a failed transfer ended, so this warns of an expiry of the copy. */
export function watchKept(deps: WorkDeps, kept: Grant): void {
  const hasWork = (): boolean => deps.activeWork.tasksOf(kept.info.token).size > 0
  const ended = (): void => {
    if (hasWork()) warnIfExpired(deps, kept)
  }
  if (hasWork() && !kept.addLossListener(ended)) ended()
}

/** Warns once per grant, however much work runs under it. Work that ignores its signal would not find out until it ends. */
export function warnIfExpired({ warn }: WorkDeps, grant: Grant): void {
  const { lossReason, warned } = grant
  if (lossReason === null || warned) return
  // Work that renews by itself learns of a failed renewal from ensure(). Under renewFor, no call would throw it.
  const help = grant.explain(lossReason) ?? (lossReason === 'expired' ? UNRENEWED : null)
  if (help === null) return
  grant.warned = true
  warn(`lease ${grant.info.name} expired while its work was still running, so another holder may overlap. ${help}`)
}

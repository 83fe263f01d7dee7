/** The first half of `Lease.handover()`: validates its options, and waits for the lease's work within a time limit. */

import { checkName, durationMs, LIMITS } from '@leasehold/protocol/core'
import { checked, invalidArgument, LeaseLostError } from '../errors.js'
import { parseCallOptions, type RpcDeps, WAIT_OPTIONS } from '../rpc/call-options.js'
import type { RequestOptions } from '../rpc/request.js'
import { Alarm } from '../time/timer-wheel.js'
import type { HandoverOptions } from '../types.js'
import { onAbort } from '../util/abort.js'
import { currentContext } from '../util/context.js'
import type { KnownOptions } from '../util/unknown-options.js'
import type { Task } from './active-work.js'
import { BoundedRenewal } from './bounded-renewal.js'
import { areCallers } from './callers.js'
import type { Grant } from './grant.js'
import type { WorkDeps } from './with-lease.js'

const OPTIONS: KnownOptions<HandoverOptions> = { ...WAIT_OPTIONS, drain: true, to: true }
const DRAIN_MS = 10_000

export interface HandoverArgs {
  readonly to: string | null
  readonly drainMs: number
  readonly callOptions: RequestOptions
}

/** Throws INVALID_ARGUMENT. */
export function checkHandover(deps: RpcDeps, options: HandoverOptions): HandoverArgs {
  const callOptions = parseCallOptions(deps, 'handover', options, OPTIONS)
  const { to, drain = DRAIN_MS } = options
  const drainMs = checked(() => durationMs(drain, 'drain'))
  if (drainMs > LIMITS.handoverDrainMsMax)
    throw invalidArgument(`drain must be at most ${LIMITS.handoverDrainMsMax} ms`)
  return { to: to === undefined ? null : checked(() => checkName(to, 'to')), drainMs, callOptions }
}

/**
 * Adds the drain of a handover. It ends when the work has stopped, `drainMs` has passed, the caller's signal aborts, or
 * the grant ends. Returns a function that starts it, to be called in the same synchronous step.
 */
export function drainForHandover(
  deps: WorkDeps,
  grant: Grant,
  { to, drainMs, callOptions }: HandoverArgs,
  onEnd: (drained: boolean) => void,
): () => void {
  const { activeWork, clocks, wheel } = deps
  const { name, token } = grant.info
  const context = currentContext()
  const listeners: (() => void)[] = []
  let ended = false
  const reason = to === null ? 'released' : 'transferred'
  const current = (): Grant => grant.ending.standIn ?? grant
  const end = activeWork.drain(token, {
    // Work that blocked the event loop ends before the timer of an expiry can fire.
    beforeLeave: () => current().remainingMs(),
    interruption: () => {
      grant.interruption ??= new LeaseLostError(name, token, reason, 'no', `lease ${name} is being handed over`)
      return grant.interruption
    },
    onEnd: (running) => {
      ended = true
      grant.interruption = null
      wheel.clear(limit)
      for (const remove of listeners) remove()
      context.runInAsyncScope(() => onEnd(running.length === 0))
    },
  })
  const hasMainWork = (): boolean => [...activeWork.tasksOf(token)].some(isMainWork)
  const limit = new Alarm(() => {
    if (drainMs > 0 && hasMainWork())
      deps.warn(
        `handover() of ${name} waited ${drainMs} ms for work that is still running, so the next holder may overlap. Stop the work on its signal, or raise drain. If the work itself waits for this handover, call release() or transfer() instead`,
      )
    end()
  })
  let renewal: BoundedRenewal | null = null
  /** Runs again when the grant ends, because `close()` may have replaced it with a stand-in. */
  const watch = (): void => {
    const lost = current().lossSignal()
    if (lost.aborted) end()
    else listeners.push(onAbort(lost, watch))
    renewal?.checkNow()
  }
  return () => {
    activeWork.advance(token, callingWork(deps, grant))
    if (ended) return
    wheel.set(limit, clocks.monotonicMs() + drainMs)
    // Work that is an unrecognized caller cannot renew, and the handover must still succeed after `drainMs`.
    if (hasMainWork()) renewal = new BoundedRenewal(deps, grant, drainMs, () => {})
    listeners.push(() => renewal?.stop(), onAbort(callOptions.signal, end))
    if (callOptions.signal?.aborted) end()
    else watch()
  }
}

/** The work of `withLease()` or `lead()` from which the current function was called. A handover does not wait for it. */
export function callingWork({ activeWork }: WorkDeps, { info }: Grant): Task[] {
  const tasks = [...activeWork.tasksOf(info.token)].filter(isMainWork)
  const isCaller = areCallers(tasks.map(({ main }) => main!))
  return tasks.filter((_, index) => isCaller[index])
}

const isMainWork = ({ main }: Task): boolean => main !== null

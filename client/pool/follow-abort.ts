/**
 * Forwards a caller's abort to work that outlives a call, such as a response that is still streaming. Nothing reports
 * the end of such work, so the link lasts while the work's signal or the call's result is reachable. `AbortSignal.any`
 * cannot replace this: on a long-lived signal it leaks.
 */

import { onAbort } from '../util/abort.js'

const retained = new WeakMap<object, AbortController>()
/** Holds nothing strongly, because a listener of the caller's signal may refer to the result. */
const links = new FinalizationRegistry<WeakRef<() => void>>((stop) => stop.deref()?.())

/** Aborts `controller` in no async context when `caller` aborts, without keeping it from being collected. */
export function followAbort(caller: AbortSignal, controller: AbortController): void {
  if (caller.aborted) controller.abort(caller.reason)
  const target = new WeakRef(controller)
  const stop = onAbort(caller, () => {
    // This reference keeps `stop` alive for the finalizer.
    stop()
    target.deref()?.abort(caller.reason)
  })
  links.register(controller, new WeakRef(stop))
  retained.set(controller.signal, controller)
}

/** Keeps the link while `result` is in use, even if the work refers to the signal only weakly. */
export function retainWith(result: unknown, controller: AbortController): void {
  if (typeof result !== 'object' || result === null) return
  retained.set(result, controller)
  // Callers often keep only the body.
  if (Object.prototype.toString.call(result) === '[object Response]') retainWith((result as Response).body, controller)
}

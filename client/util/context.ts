/**
 * Async contexts, as `AsyncLocalStorage` sees them. Sockets and timers inherit the context that creates them. The
 * client's are shared by all callers, so they are created in no context, and a caller's own is restored where needed.
 */

import { AsyncResource } from 'node:async_hooks'

/** A captured async context. */
export interface Context {
  runInAsyncScope<T>(task: () => T): T
}

export const currentContext = (): Context => new AsyncResource('leasehold')

/** The context of work that belongs to no caller. */
export const NO_CONTEXT = currentContext()

// This module may be loaded during a request, and Node has no API that leaves every store. It keeps them in these slots.
for (const slot of Object.getOwnPropertySymbols(NO_CONTEXT))
  if (/^(kResourceStore|context_frame)$/.test(slot.description ?? '')) Reflect.set(NO_CONTEXT, slot, undefined)

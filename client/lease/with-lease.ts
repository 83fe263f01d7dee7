/** Runs work under a lease, with a signal that tells it to stop. */

import type { Core } from '../core/context.js'
import { LeaseholdError } from '../errors.js'
import { onAbort } from '../util/abort.js'
import type { Lease } from './lease.js'

/** `signal` fires when the lease is lost or ended here, and when the caller's own does; its reason is theirs. */
export type UnderLease<T> = (lease: Lease, signal: AbortSignal) => Promise<T> | T

/** Throws INVALID_ARGUMENT, before anything is waited for. */
export function checkWork(work: unknown): void {
  if (typeof work === 'function') return
  throw new LeaseholdError('INVALID_ARGUMENT', 'work must be a function, the third argument after name and options', {
    executed: 'no',
  })
}

export async function runWithLease<T>(
  { atWork }: Core,
  lease: Lease,
  caller: AbortSignal | undefined,
  work: UnderLease<T>,
): Promise<T> {
  const stop = new AbortController()
  const stops: (() => void)[] = []
  for (const signal of [lease.lostSignal(), caller]) {
    if (signal?.aborted) stop.abort(signal.reason)
    stops.push(onAbort(signal, () => stop.abort(signal!.reason)))
  }
  atWork.enter(lease.token)
  try {
    return await work(lease, stop.signal)
  } finally {
    atWork.leave(lease.token)
    for (const leave of stops) leave()
  }
}

/** Waiting for a moment, or for what comes before one. A pause keeps the process alive, and ends early with the caller's signal, or the client. */

import { aborted, closed, type Executed, type LeaseholdError } from '../errors.js'
import { onAbort } from '../util/abort.js'
import type { Clocks } from './clocks.js'
import { type DeadlineWheel, Timeout } from './timer-wheel.js'

export interface SleepDeps {
  readonly clocks: Clocks
  /** Aborted when the client is closed. */
  readonly closing: AbortController
}

/** Throws ABORTED where the signal has fired, and CLOSED where the client is closed. */
export function heed(deps: SleepDeps, signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw aborted(signal, 'no')
  if (deps.closing.signal.aborted) throw closed('no')
}

/** Throws as heed() does, before and after it. */
export async function pause(deps: SleepDeps, ms: number, signal: AbortSignal | undefined): Promise<void> {
  if (ms <= 0) return
  heed(deps, signal)
  const stops: (() => void)[] = []
  await new Promise<void>((resolve) => {
    const timer = deps.clocks.after(ms, resolve)
    timer.hold(true)
    for (const one of [signal, deps.closing.signal]) stops.push(onAbort(one, resolve))
    stops.push(() => timer.cancel())
  })
  for (const stop of stops) stop()
  heed(deps, signal)
}

/** What the answer comes to, for one of those who wait for it: until his time is over, or his signal fires. The others wait on. */
export async function within<T>(
  wheel: DeadlineWheel,
  answer: Promise<T>,
  { signal, timeoutMs }: { readonly signal?: AbortSignal | undefined; readonly timeoutMs: number },
  late: () => LeaseholdError,
  executed: () => Executed,
): Promise<T> {
  let stop = () => {}
  const timeout = new Timeout(() => {})
  try {
    return await new Promise((resolve, reject) => {
      timeout.due = () => reject(late())
      wheel.start(timeout, timeoutMs)
      stop = onAbort(signal, () => reject(aborted(signal!, executed())))
      answer.then(resolve, reject)
    })
  } finally {
    wheel.clear(timeout)
    stop()
  }
}

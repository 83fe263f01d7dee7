/** Waiting for a moment, or for what comes before one. A pause keeps the process alive, and ends early with the caller's signal, or the client. */

import type { Core } from '../core/context.js'
import { aborted, closed, type Executed, type LeaseholdError } from '../errors.js'
import type { AskOptions } from '../rpc/request.js'
import { onAbort } from '../util/abort.js'
import { Timeout } from './timer-wheel.js'

/** Throws ABORTED where the signal has fired, and CLOSED where the client is closed. */
export function heed(core: Core, signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw aborted(signal, 'no')
  if (core.closing.signal.aborted) throw closed('no')
}

/** Throws as heed() does, before and after it. */
export async function pause(core: Core, ms: number, signal: AbortSignal | undefined): Promise<void> {
  if (ms <= 0) return
  heed(core, signal)
  const stops: (() => void)[] = []
  await new Promise<void>((resolve) => {
    const timer = core.clocks.after(ms, resolve)
    timer.hold(true)
    for (const one of [signal, core.closing.signal]) stops.push(onAbort(one, resolve))
    stops.push(() => timer.cancel())
  })
  for (const stop of stops) stop()
  heed(core, signal)
}

/** What the answer comes to, for one of those who wait for it: until his time is over, or his signal fires. The others wait on. */
export async function within<T>(
  { wheel }: Core,
  answer: Promise<T>,
  { signal, timeoutMs }: AskOptions,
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

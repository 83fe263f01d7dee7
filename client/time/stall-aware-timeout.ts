/**
 * A timeout for a step of a connection. Node runs timers before it reads sockets, so pending I/O is handled first. If the
 * process itself stalled, the step may not even have begun, so the timeout starts over, once.
 */
import type { Clocks, Timer } from './clocks.js'

/** A timer that is this late was delayed by its own process. */
const STALLED_MS = 100

export function stallAwareTimeout(clocks: Clocks, delayMs: number, task: () => void): Pick<Timer, 'cancel'> {
  const dueMs = clocks.monotonicMs() + delayMs
  let canceled = false
  const expire = () => clocks.soon(() => canceled || task())
  let timer = clocks.after(delayMs, () => {
    if (clocks.monotonicMs() - dueMs < STALLED_MS) expire()
    else timer = clocks.after(delayMs, expire)
  })
  return {
    cancel: () => {
      canceled = true
      timer.cancel()
    },
  }
}

/**
 * A timeout for what others have to do. Where this process itself stood still, as one does that starts many things at once, it has not even looked at what
 * they did: timers come before sockets. Then they get their time again, once. Must never put off a timeout that came in time.
 */
import type { Clocks, Timer } from './clocks.js'

/** A timer that is so late was held up by its own process. */
const STOOD_STILL_MS = 100

export function afterAwake(clocks: Clocks, delayMs: number, task: () => void): Pick<Timer, 'cancel'> {
  const dueMs = clocks.monotonicMs() + delayMs
  let timer = clocks.after(delayMs, () => {
    if (clocks.monotonicMs() - dueMs < STOOD_STILL_MS) task()
    else timer = clocks.after(delayMs, task)
  })
  return { cancel: () => timer.cancel() }
}

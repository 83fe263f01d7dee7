/** The process's real clocks, behind the port. */
import type { Clock } from '../ports/index.js'
import { CoalescedTimers } from './coalesced-timers.js'

function after(delayMs: number, task: () => void): () => void {
  const timer = setTimeout(task, delayMs).unref()
  return () => clearTimeout(timer)
}

const rounds = new CoalescedTimers({ nowMs: () => performance.now(), after })

export const realClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  idleMs: () => performance.eventLoopUtilization().idle,
  after: (delayMs, task) =>
    after(delayMs, () => {
      task()
      rounds.look()
    }),
  every: (periodMs, task, lateMs) => rounds.every(periodMs, task, lateMs),
  next: (task) => queueMicrotask(task),
  // Twice: what the same replies have set off on several connections arrives over two polls of the sockets. Taken along, it
  // shares one flush; left behind, it would wait for that flush and then for its own. A turn costs some microseconds.
  soon: (task) => void setImmediate(() => setImmediate(task)),
}

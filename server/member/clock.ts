/** The `Clock` port, backed by the process's real clocks and timers. */
import { performance } from 'node:perf_hooks'
import type { Clock } from '../ports/index.js'
import { CoalescedTimers } from './coalesced-timers.js'

function after(delayMs: number, task: () => void): () => void {
  const timer = setTimeout(task, delayMs).unref()
  return () => clearTimeout(timer)
}

const timers = new CoalescedTimers({ nowMs: () => performance.now(), after })

export const realClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  idleMs: () => performance.eventLoopUtilization().idle,
  after: (delayMs, task) =>
    after(delayMs, () => {
      task()
      timers.runDue()
    }),
  every: (periodMs, task, lateMs) => timers.every(periodMs, task, lateMs),
  next: (task) => queueMicrotask(task),
  // Two iterations: requests triggered by one batch of replies arrive over two socket polls. Waiting for both lets them
  // share one flush instead of queueing for a second one. An iteration costs a few microseconds.
  soon: (task) => void setImmediate(() => setImmediate(task)),
}

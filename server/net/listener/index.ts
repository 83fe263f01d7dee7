/**
 * Closing a listener resets the connections in the kernel's accept queue. Their clients may have sent a request, and
 * cannot know that it was not executed. Node accepts only one connection per iteration of the real event loop.
 */
import type { Server } from 'node:net'
import { setImmediate as nextIteration } from 'node:timers/promises'

/** After a longer iteration, connections may have arrived since the event loop polled for them. */
const ITERATION_MS_MAX = 1

/** Resolves once the accept queue is empty, or after `timeoutMs`. Call it right before closing the listener. */
export async function drainAcceptQueue(server: Server, timeoutMs: number): Promise<void> {
  if (!server.listening) return
  // The current iteration may have polled already.
  await nextIteration()
  const deadlineMs = performance.now() + timeoutMs
  let accepted = 0
  const count = (): void => void accepted++
  server.on('connection', count).on('drop', count)
  while (performance.now() < deadlineMs) {
    const startMs = performance.now()
    accepted = 0
    await nextIteration()
    if (accepted === 0 && performance.now() - startMs <= ITERATION_MS_MAX) break
  }
  server.off('connection', count).off('drop', count)
}

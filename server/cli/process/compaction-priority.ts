/**
 * Lowers the priority of LevelDB's compaction thread on single-CPU servers, where it would otherwise take half of the
 * CPU for seconds. The thread is identified by its start time: Node's own threads exist before any data is opened. Only
 * Linux has per-thread priorities.
 */
import { readdir } from 'node:fs/promises'
import { availableParallelism, constants, getPriority, setPriority } from 'node:os'

/** At this niceness a thread still gets a sixth of a busy CPU, 3x what compaction needs in the long run. */
const NICER = 7
const LOOK_MS = 5_000

const threads = (): Promise<string[]> => readdir('/proc/self/task').catch(() => [])

/** Deprioritizes all threads that start after this resolves. Does not keep the process alive. */
export async function putHousekeepingLast(lookMs = LOOK_MS): Promise<void> {
  const first = new Set(await threads())
  if (first.size === 0) return
  const look = async () => {
    if (availableParallelism() > 1) return
    for (const thread of await threads()) if (!first.has(thread)) lower(Number(thread))
  }
  setInterval(look, lookMs).unref()
}

function lower(thread: number): void {
  try {
    setPriority(thread, Math.min(getPriority() + NICER, constants.priority.PRIORITY_LOW))
  } catch {
    // The thread has exited, or the system forbids the change. It keeps its normal priority.
  }
}

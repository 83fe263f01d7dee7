/**
 * Lowers the priority of LevelDB's compaction thread on single-CPU servers, where it would otherwise take half of the
 * CPU for seconds. The thread is identified by its start time: Node's own threads exist before any data is opened. Only
 * Linux has per-thread priorities.
 */
import { readdir } from 'node:fs/promises'
import { availableParallelism, constants, getPriority, setPriority } from 'node:os'

/** At this niceness a thread still gets a sixth of a busy CPU, 3x what compaction needs in the long run. */
const NICE_INCREMENT = 7
const SCAN_INTERVAL_MS = 5_000

const threads = (): Promise<string[]> => readdir('/proc/self/task').catch(() => [])

/** Deprioritizes all threads that start after this resolves. Does not keep the process alive. */
export async function deprioritizeCompaction(intervalMs = SCAN_INTERVAL_MS): Promise<void> {
  const initial = new Set(await threads())
  if (initial.size === 0) return
  const scan = async () => {
    if (availableParallelism() > 1) return
    for (const thread of await threads()) if (!initial.has(thread)) lowerPriority(Number(thread))
  }
  setInterval(scan, intervalMs).unref()
}

function lowerPriority(thread: number): void {
  try {
    setPriority(thread, Math.min(getPriority() + NICE_INCREMENT, constants.priority.PRIORITY_LOW))
  } catch {
    // The thread has exited, or the system forbids the change. It keeps its normal priority.
  }
}

/**
 * Lets requests go before housekeeping where a server has one processor. LevelDB compacts in a thread of its own, which would take half of that processor
 * for seconds. It is known by its age: Node's own threads are there before any data is opened. Only on Linux has a thread a priority of its own.
 */
import { readdir } from 'node:fs/promises'
import { availableParallelism, constants, getPriority, setPriority } from 'node:os'

/** Such a thread keeps a sixth of a busy processor: three times what compaction needs in the long run. */
const NICER = 7
const LOOK_MS = 5_000

const threads = (): Promise<string[]> => readdir('/proc/self/task').catch(() => [])

/** Of threads that begin after it has resolved, for the rest of the process's life, which it does not prolong. */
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
    // It has ended, or the system does not allow it: then it runs as all others do.
  }
}

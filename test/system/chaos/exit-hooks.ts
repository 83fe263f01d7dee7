/** Exit hooks that clean up child processes and mounted volumes. */
import type { ChildProcess } from 'node:child_process'

const tasks = new Set<() => void>()

process.once('exit', () => {
  for (const task of tasks) task()
})

/** Runs `task`, which must be synchronous, when this process exits. Returns a function that cancels it. */
export function atExit(task: () => void): () => void {
  tasks.add(task)
  return () => tasks.delete(task)
}

/** Kills `child` if it is still running when this process exits. */
export function killAtExit(child: ChildProcess): void {
  const cancel = atExit(() => child.kill('SIGKILL'))
  child.once('close', cancel)
}

/** Checks that every partition of a group has one owner, and that shares differ by at most one. */
import type { Journal } from './journal.js'
import { collectWork } from './work.js'

/** The applications' partition group. */
export const GROUP = 'app/partitions'

/** `owned` lists the partitions of each worker. Returns null if the group is balanced. */
export function imbalance(count: number, owned: readonly (readonly number[])[]): string | null {
  const all = owned.flat().sort((a, b) => a - b)
  if (all.length !== count || all.some((partition, at) => partition !== at))
    return `of ${count} partitions, [${all.join(', ')}] are owned`
  const shares = owned.map(({ length }) => length)
  return Math.max(...shares) - Math.min(...shares) > 1 ? `the shares are ${shares.join(', ')}` : null
}

/** The same for the rounds that are running at `atMs`. Processes with another count than those rounds stand by. */
export function imbalanceAt(
  processes: readonly (Journal & { readonly partitions: number })[],
  atMs: number,
): string | null {
  const running = collectWork(processes).filter(
    ({ name, fromMs, toMs }) => name === GROUP && fromMs <= atMs && atMs < toMs,
  )
  const count = running[0]?.slots
  if (count === undefined) return 'no partition is owned'
  const active = processes.filter(({ partitions }) => partitions === count)
  return imbalance(
    count,
    active.map((process) => running.filter(({ journal }) => journal === process).map(({ slot }) => slot)),
  )
}

/** Derives from the journals each piece of work that ran under a lease. */
import { entriesOf, type Journal, type Valid } from './journal.js'

/** One call of a work function under one grant. It relied on the lease from `fromMs` to `toMs`. */
export interface Work extends Omit<Valid, 'type' | 'work'> {
  readonly journal: Journal
  /** When it last checked the lease. */
  readonly checkedMs: number
  /** When it returned, or null if its process was killed first. */
  readonly endedMs: number | null
}

/** Work relies on its lease until it returns, or until the validity that it was promised ends. Sorted by start. */
export function collectWork(journals: readonly Journal[]): Work[] {
  const all = journals.flatMap((journal) => {
    const ends = new Map(entriesOf(journal, 'ended').map(({ work, atMs }) => [work, atMs]))
    const byId = new Map<string, Work>()
    for (const { type: _type, work, ...valid } of entriesOf(journal, 'valid')) {
      const id = `${work} ${valid.token}`
      const earlier = byId.get(id) ?? valid
      const endedMs = ends.get(work) ?? null
      const toMs = Math.min(Math.max(earlier.toMs, valid.toMs), endedMs ?? Number.POSITIVE_INFINITY)
      byId.set(id, { ...earlier, toMs, journal, checkedMs: valid.fromMs, endedMs })
    }
    return [...byId.values()]
  })
  return all.sort((a, b) => a.fromMs - b.fromMs)
}

export const describeWork = ({ journal, name, token }: Work): string =>
  `${journal.application} under ${name} with token ${token}`

/** The log entries of the Raft core's tests. */
import type { LogIndex, Term } from '@leasehold/protocol'
import type { LogEntry } from '@leasehold/server/raft'

export interface TestEntry extends LogEntry {
  readonly text: string
}

export const testEntry = (entryTerm: Term, index: LogIndex, text: string): TestEntry => {
  return { term: entryTerm, index, text, bytes: 10, reconfigures: text.startsWith('configure') }
}

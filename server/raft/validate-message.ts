/**
 * Validates incoming Raft messages: numbers must be integers in range, and entries must be consecutive. The core
 * ignores malformed messages, so they cannot break the log's invariants.
 */
import type { RaftLimits } from './limits.js'
import { type Append, type LogEntry, MESSAGE, type Message } from './types.js'

const within = (n: number, max: number) => Number.isSafeInteger(n) && n >= 0 && n <= max
const isFlag = (value: unknown) => typeof value === 'boolean'

export function isWellFormed<E extends LogEntry>(message: Message<E>, limits: RaftLimits): boolean {
  const max = limits.numberMax
  const m = message
  // Term 0 has no leader or candidate, but a member that has not been bootstrapped may reject a pre-vote in it.
  if (!within(m.term, max) || (m.term === 0 && m.kind !== MESSAGE.preVoteReply)) return false
  switch (m.kind) {
    case MESSAGE.append:
      return within(m.commit, max) && follows(m, max)
    case MESSAGE.appendReply:
      return isFlag(m.accepted) && within(m.index, max) && within(m.hintIndex, max) && within(m.hintTerm, max)
    case MESSAGE.heartbeat:
      return within(m.commit, max) && within(m.round, max)
    case MESSAGE.heartbeatReply:
      return within(m.round, max)
    case MESSAGE.preVote:
    case MESSAGE.vote:
      return within(m.lastIndex, max) && within(m.lastTerm, m.term) && isFlag(m.transfer)
    case MESSAGE.preVoteReply:
    case MESSAGE.voteReply:
      return isFlag(m.granted) && within(m.commit, max) && within(m.commitTerm, max)
    case MESSAGE.snapshot:
      return within(m.index, max) && within(m.lastTerm, m.term)
    case MESSAGE.snapshotReply:
      return isFlag(m.installed) && within(m.index, max)
    case MESSAGE.readIndex:
      return within(m.read, Number.MAX_SAFE_INTEGER)
    case MESSAGE.readIndexReply:
      return within(m.read, Number.MAX_SAFE_INTEGER) && within(m.index, max)
    case MESSAGE.ackCheck:
      return within(m.index, max) && m.index > 0 && within(m.entryTerm, m.term)
    case MESSAGE.lost:
      return within(m.index, max)
    case MESSAGE.timeoutNow:
      return true
    default:
      return false
  }
}

/** Checks that indexes are consecutive, and that terms neither decrease nor exceed the leader's. */
function follows<E extends LogEntry>({ term, previousIndex, previousTerm, entries }: Append<E>, max: number): boolean {
  if (!within(previousIndex, max) || !within(previousTerm, term) || !Array.isArray(entries)) return false
  let last: number = previousTerm
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!
    if (entry.index !== previousIndex + 1 + i || !within(entry.term, term) || entry.term < last) return false
    last = entry.term
  }
  // Index 0 has term 0, and no real entry does.
  return previousIndex > 0 ? previousTerm > 0 : previousTerm === 0 && (entries.length === 0 || entries[0]!.term > 0)
}

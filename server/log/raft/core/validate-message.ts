/**
 * Validates incoming Raft messages: numbers must be integers in range, and entries must be consecutive. The core
 * ignores malformed messages, so they cannot break the log's invariants.
 */
import type { RaftLimits } from './limits.js'
import { type Append, type LogEntry, MESSAGE, type Message } from './types.js'

const inRange = (n: number, max: number) => Number.isSafeInteger(n) && n >= 0 && n <= max
const isBoolean = (value: unknown) => typeof value === 'boolean'

export function isWellFormed<E extends LogEntry>(message: Message<E>, limits: RaftLimits): boolean {
  const max = limits.numberMax
  const m = message
  // Term 0 has no leader or candidate, but a member that has not been bootstrapped may reject a pre-vote in it.
  if (!inRange(m.term, max) || (m.term === 0 && m.kind !== MESSAGE.preVoteReply)) return false
  switch (m.kind) {
    case MESSAGE.append:
      return inRange(m.commit, max) && isValidAppend(m, max)
    case MESSAGE.appendReply:
      return isBoolean(m.accepted) && inRange(m.index, max) && inRange(m.hintIndex, max) && inRange(m.hintTerm, max)
    case MESSAGE.heartbeat:
      return inRange(m.commit, max) && inRange(m.round, max)
    case MESSAGE.heartbeatReply:
      return inRange(m.round, max)
    case MESSAGE.preVote:
    case MESSAGE.vote:
      return inRange(m.lastIndex, max) && inRange(m.lastTerm, m.term) && isBoolean(m.transfer)
    case MESSAGE.preVoteReply:
    case MESSAGE.voteReply:
      return isBoolean(m.granted) && inRange(m.commit, max) && inRange(m.commitTerm, max)
    case MESSAGE.snapshot:
      return inRange(m.index, max) && inRange(m.lastTerm, m.term)
    case MESSAGE.snapshotReply:
      return isBoolean(m.installed) && inRange(m.index, max)
    case MESSAGE.readIndex:
      return inRange(m.read, Number.MAX_SAFE_INTEGER)
    case MESSAGE.readIndexReply:
      return inRange(m.read, Number.MAX_SAFE_INTEGER) && inRange(m.index, max)
    case MESSAGE.ackCheck:
      return inRange(m.index, max) && m.index > 0 && inRange(m.entryTerm, m.term)
    case MESSAGE.lost:
      return inRange(m.index, max)
    case MESSAGE.timeoutNow:
      return true
    default:
      return false
  }
}

/** Checks that indexes are consecutive, and that terms neither decrease nor exceed the leader's. */
function isValidAppend<E extends LogEntry>(
  { term, previousIndex, previousTerm, entries }: Append<E>,
  max: number,
): boolean {
  if (!inRange(previousIndex, max) || !inRange(previousTerm, term) || !Array.isArray(entries)) return false
  let last: number = previousTerm
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!
    if (entry.index !== previousIndex + 1 + i || !inRange(entry.term, term) || entry.term < last) return false
    last = entry.term
  }
  // Index 0 has term 0, and no real entry does.
  return previousIndex > 0 ? previousTerm > 0 : previousTerm === 0 && (entries.length === 0 || entries[0]!.term > 0)
}

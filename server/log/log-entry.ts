/**
 * The log entry type: a state machine entry plus the fields that the Raft core needs. Those fields are derived from the
 * entry, and are neither stored nor sent.
 */
import {
  type ClusterMs,
  type Command,
  encodeCommands,
  INTERNAL_OP,
  type LogIndex,
  logIndex,
  type Term,
} from '@leasehold/protocol'
import type { Entry } from '../machine/index.js'
import type { LogEntry } from './raft/core/index.js'

/** An entry before the log has assigned its term and index. */
export interface Draft extends Omit<Entry, 'term' | 'index' | 'body'> {
  /** The output of `encodeCommands`, if it is already available. */
  readonly body?: Uint8Array | undefined
}

export interface ReplicaEntry extends Entry, LogEntry {
  /** Emptied once the entry is applied. `body` keeps the encoded commands. */
  commands: readonly Command[]
  readonly body: Uint8Array
}

/** The approximate size of an entry without its body. */
const HEAD_BYTES = 96

export function toReplicaEntry(entry: Entry): ReplicaEntry {
  return createEntry(entry, entry.term, entry.index)
}

function createEntry(draft: Draft, term: Term, index: LogIndex): ReplicaEntry {
  const { timeMs, wallMs, member, incarnation, batch, commands } = draft
  const body = draft.body ?? encodeCommands(commands)
  const bytes = body.length + HEAD_BYTES
  return {
    term,
    index,
    timeMs,
    wallMs,
    member,
    incarnation,
    batch,
    commands,
    body,
    bytes,
    reconfigures: isConfigEntry(draft),
  }
}

/** Counts the commands of entries that have not been applied yet. */
export function countCommands(entries: readonly ReplicaEntry[]): number {
  let count = 0
  for (const entry of entries) count += entry.commands.length
  return count
}

/** Turns a leader's drafts into entries, numbered from `first`. Throws if a timestamp decreases. */
export function entriesFromDrafts(
  drafts: readonly Draft[],
  term: Term,
  first: LogIndex,
  lastTimeMs: ClusterMs,
): readonly ReplicaEntry[] {
  let timeMs = lastTimeMs
  return drafts.map((draft, i) => {
    if (draft.timeMs < timeMs) throw new Error('cluster time must not decrease')
    timeMs = draft.timeMs
    return createEntry(draft, term, logIndex(first + i))
  })
}

const NO_COMMANDS: readonly Command[] = []

/**
 * Drops an applied entry's decoded commands, and keeps only its body for lagging followers. A million command objects
 * would dominate the heap and survive every garbage collection.
 */
export function releaseCommands(entry: ReplicaEntry): void {
  entry.commands = NO_COMMANDS
}

/** Whether this is a configuration entry. Only the leader creates those, and never in a numbered batch. */
export function isConfigEntry({ batch, commands }: Pick<Entry, 'batch' | 'commands'>): boolean {
  return batch === 0 && commands.some((command) => command.op === INTERNAL_OP.configure)
}

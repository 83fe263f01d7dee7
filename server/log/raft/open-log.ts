/** Startup of the log: reads the entries that the Raft core depends on, and creates the core. */
import { type Configuration, type LogIndex, logIndex, peerIdOf } from '@leasehold/protocol'
import type { Random } from '../../ports/index.js'
import type { Recovered, Store } from '../../storage/index.js'
import { isConfigEntry, type ReplicaEntry, toReplicaEntry } from '../log-entry.js'
import { RAFT_LIMITS, Raft, type RaftLimits } from './core/index.js'

/** The first entry bootstraps the cluster, and is committed by definition. */
export const BOOTSTRAP_INDEX = logIndex(1)

export async function readBootstrapEntry(store: Pick<Store, 'entries'>): Promise<ReplicaEntry> {
  for await (const chunk of store.entries(BOOTSTRAP_INDEX, BOOTSTRAP_INDEX))
    for (const entry of chunk) return toReplicaEntry(entry)
  throw new Error('the first entry of the log is missing')
}

/** The indexes of the configuration entries after `applied`, which may or may not be committed. */
export async function findConfigEntries(
  store: Pick<Store, 'entries'>,
  applied: LogIndex,
  lastIndex: LogIndex,
): Promise<readonly LogIndex[]> {
  const found: LogIndex[] = []
  if (applied >= lastIndex) return found
  for await (const chunk of store.entries(logIndex(applied + 1), lastIndex)) {
    for (const entry of chunk) if (isConfigEntry(entry)) found.push(entry.index)
  }
  return found
}

interface CoreOptions {
  readonly configuration: Configuration
  readonly applied: LogIndex
  /** The configuration entries after `applied`. */
  readonly reconfigurations: readonly LogIndex[]
  readonly random: Random
  readonly limits?: Partial<RaftLimits>
}

/** Creates the Raft core from the recovered state. */
export function createCore(recovered: Recovered, options: CoreOptions) {
  const { configuration, applied, reconfigurations, random, limits } = options
  const { identity, hardState, firstIndex, lastIndex, terms } = recovered
  const id = peerIdOf(identity.memberId, identity.directoryId)
  const log = { firstIndex, lastIndex, terms, applied, commit: applied, reconfigurations }
  const start = { id, hardState, configuration, ...log, random: () => random.next() }
  return new Raft<ReplicaEntry>(start, { ...RAFT_LIMITS, ...limits })
}

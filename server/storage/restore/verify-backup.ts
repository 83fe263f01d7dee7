/**
 * Checks that a backup can be restored, without a disk. It runs the steps of a restore that depend on the backup's
 * content: the same verification, loading the state into a machine, and applying the new cluster's first entry. The
 * history is verified and discarded, so only the state has to fit in memory.
 */
import { CorruptionError, StorageError } from '../errors.js'
import { FIRST_LIVE, KIND } from '../format/key-layout.js'
import { verifyRow } from '../format/rows.js'
import { toDigestTag } from '../state/digest.js'
import { StateTables } from '../state/tables.js'
import { type BackupSummary, BackupVerifier } from './backup.js'
import { firstEntry, type NewClusterOptions } from './finalize.js'

export interface VerifiedBackup extends BackupSummary {
  /** The format that the cluster used. */
  readonly format: number
}

/** Throws a StorageError if `restoreBackup` would reject the backup. Errors of the source pass through. */
export async function verifyBackup(
  backup: AsyncIterable<Uint8Array>,
  options: NewClusterOptions,
): Promise<VerifiedBackup> {
  const machine = options.machine()
  const state = new StateTables(machine.tables, FIRST_LIVE)
  const verifier = new BackupVerifier((key, value) => {
    if (key[1] !== KIND.state) return
    // A restore reads keys back through UTF-8, which alters an invalid one.
    if (!Buffer.from(Buffer.from(key).toString()).equals(key))
      throw new CorruptionError('The backup has a state row with an invalid key.')
    state.loadOne(key, value, toDigestTag(verifyRow(key, value, 'A state row')))
  })
  for await (const _bytes of verifier.pass(backup));
  const { summary } = verifier
  try {
    machine.buildIndexes()
    const { format } = machine
    const [event] = machine.apply(firstEntry(summary.head, machine, options).entry).events
    if (event !== undefined && event.seq !== summary.head.historyLast + 1)
      throw new RangeError(`event ${event.seq} does not follow ${summary.head.historyLast}`)
    return { ...summary, format }
  } catch (error) {
    if (error instanceof StorageError) throw error
    throw new StorageError('BAD_COPY', `The state is inconsistent: ${(error as Error).message}.`, { cause: error })
  }
}

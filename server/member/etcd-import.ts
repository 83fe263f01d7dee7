/**
 * `--etcd-import`: moves the directory of a Raft cluster's only member to etcd, as the same cluster. It checks the
 * directory, and orders its marks around the writes to etcd. server/log/external/README.md says why that order is safe.
 */
import { type Configuration, ETCD_IMPORT_FORMAT, logIndex, memberOf, type PeerId, peersOf } from '@leasehold/protocol'
import {
  type EtcdSession,
  type ImportSource,
  type ImportTarget,
  importServer,
  NOTHING_MOVED,
  reservePrefix,
  type SpaceOptions,
} from '../log/external/index.js'
import type { Machine } from '../machine/index.js'
import type { Disk } from '../ports/index.js'
import { nextTokenFloor } from '../storage/index.js'
import { CANCEL_HELP, markAsImporting, markAsOnEtcd } from './engine-file.js'
import { PeeringError } from './peering.js'
import { assertNoRecordedConflict } from './second-cluster-guard.js'

export interface ServerImport extends ImportSource, SpaceOptions {
  readonly session: EtcdSession
  readonly disk: Disk
}

const refusal = (reason: string): PeeringError =>
  new PeeringError(`cannot import this server: ${reason}. ${NOTHING_MOVED}`)

/**
 * For an unmarked directory, whose checkpoint is in `machine`. Afterward, both include the whole log. Throws PeeringError
 * or EtcdClusterError.
 */
export async function beginImport(server: ServerImport, machine: Machine): Promise<void> {
  const { session, disk, store } = server
  await assertNoRecordedConflict(disk)
  await replayAlone(server, machine)
  if (machine.format < ETCD_IMPORT_FORMAT)
    throw refusal(
      `its data has format ${machine.format}, and an import needs format ${ETCD_IMPORT_FORMAT}. ` +
        'Run this version once without --etcd and without --hold-format, which rules out a rollback, and then import it',
    )
  // The checkpoint also records the format, and so keeps older versions away from a directory whose marks they ignore.
  await store.checkpointLog()
  const target = await reservePrefix(session, server, machine.usageSize.keys > 0)
  await markAsImporting(disk, store.recovered.identity.directoryId, target)
  await finishImport(server, target)
}

/** For a directory that is marked as importing. Throws EtcdClusterError. */
export function resumeImport(server: ServerImport, target: ImportTarget): Promise<void> {
  server.session.telemetry.log('warn', 'resuming an import into etcd', { prefix: target.prefix, help: CANCEL_HELP })
  return finishImport(server, target)
}

async function finishImport(server: ServerImport, target: ImportTarget): Promise<void> {
  const { session, disk, store } = server
  const { telemetry, clock } = session
  const { clusterId, directoryId } = store.recovered.identity
  await importServer(session, server, target, CANCEL_HELP)
  // Before the mark, so that no crash can skip it.
  telemetry.log('warn', 'fencing tokens need 64 bits from now on', {
    nextToken: nextTokenFloor(0, clock.wallMs()),
    help: 'a 32-bit column or variable cannot hold them',
  })
  await markAsOnEtcd(disk, directoryId)
  telemetry.log('info', 'imported into etcd', { clusterId, prefix: target.prefix })
}

/**
 * Applies the log after the checkpoint, and writes nothing. A sole voter would commit all of it at its next election.
 * That does not hold for an entry that removes the last other member, which the others may have overruled, so this
 * member must be alone before and after every entry.
 */
async function replayAlone({ store, self }: ServerImport, machine: Machine): Promise<void> {
  const { checkpointIndex, lastIndex } = store.recovered
  const isAlone = (): boolean => machine.configuration !== null && peersOf(machine.configuration).join() === self
  // A directory has no configuration until its first entry is applied.
  let stayedAlone = machine.configuration === null || isAlone()
  const chunks = checkpointIndex < lastIndex ? store.entries(logIndex(checkpointIndex + 1), lastIndex) : []
  for await (const chunk of chunks) {
    for (const entry of chunk) {
      store.stageEvents(machine.apply(entry).events)
      stayedAlone &&= isAlone()
    }
  }
  if (!isAlone()) throw refusal(describeOthers(self, machine.configuration))
  if (!stayedAlone)
    throw refusal(
      'the removal of its last other member may not be committed. Start it without --etcd, check that "leasehold cluster status" lists only this member, and stop it with SIGTERM',
    )
}

function describeOthers(self: PeerId, configuration: Configuration | null): string {
  const peers = configuration === null ? [] : peersOf(configuration)
  const joinHelp = 'start it with an empty directory instead'
  if (!peers.includes(self)) return `it is no member of its Raft cluster. To add it to a cluster on etcd, ${joinHelp}`
  const others = peers.filter((peer) => peer !== self).map(memberOf)
  return (
    `it must be its Raft cluster's only member, and that also has ${others.join(', ')}. While the cluster runs, remove ` +
    `each of them with "leasehold cluster remove NAME". If this is a member that was removed, ${joinHelp}`
  )
}

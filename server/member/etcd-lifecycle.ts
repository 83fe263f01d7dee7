/**
 * Takes a member on etcd from any data directory to a running log. An empty directory joins the cluster under the
 * prefix, or creates it. A restored directory that has never served is imported. All I/O goes through ports.
 */
import { peerIdOf } from '@leasehold/protocol'
import { EtcdLog, type EtcdSession, findOrCreateCluster, importCluster, type SpaceOptions } from '../etcd/index.js'
import { bootstrapEntry, type Machine } from '../machine/index.js'
import type { Disk, Random, Transport } from '../ports/index.js'
import { bootstrapDirectory, RESTORED_NONCE, type Store } from '../storage/index.js'
import { ensureDirectoryId, initialConfiguration } from './bootstrap.js'
import { isOnEtcd, markAsOnEtcd } from './engine-file.js'
import { PeeringError } from './peering.js'

export interface EtcdMemberOptions extends SpaceOptions {
  readonly session: EtcdSession
  readonly disk: Disk
  readonly memberId: string
  /** The address at which other members reach this one. */
  readonly address: string
  /** False: never create a cluster (`--bootstrap never`). */
  readonly mayBootstrap?: boolean
  readonly random: Random
  readonly onWaiting: (what: string) => void
  readonly fatal: (error: Error) => void
}

/** Initializes an empty directory for the cluster in etcd. Waits for as long as etcd is unavailable. */
export async function joinEtcdCluster(options: EtcdMemberOptions): Promise<void> {
  const { session, disk, memberId, address, random, onWaiting } = options
  const directoryId = await ensureDirectoryId(disk, memberId, random)
  const configuration = initialConfiguration([peerIdOf(memberId, directoryId)], new Map([[memberId, address]]))
  const firstEntry = options.mayBootstrap === false ? null : bootstrapEntry(configuration)
  const clusterId = await findOrCreateCluster(session, { firstEntry, onWaiting })
  await markAsOnEtcd(disk, directoryId)
  await bootstrapDirectory(disk, { clusterId, memberId, directoryId })
}

/** Throws PeeringError if the directory belongs to a Raft cluster, and EtcdClusterError if it cannot be imported. */
export async function openEtcdLog(
  options: EtcdMemberOptions,
  store: Store,
  machine: Machine,
  transport: Transport,
): Promise<EtcdLog> {
  const { session, disk, memberId } = options
  const { identity, checkpointIndex, lastIndex } = store.recovered
  const placeholder = machine.members.some(({ id, nonce }) => id === memberId && nonce === RESTORED_NONCE)
  const self = peerIdOf(memberId, identity.directoryId)
  // Only the directory that a restore created qualifies, not one that has loaded its state from etcd.
  if (placeholder && checkpointIndex === lastIndex && machine.configuration?.voters.join() === self)
    await importCluster(session, {
      ...options,
      store,
      self,
      onAccepted: () => markAsOnEtcd(disk, identity.directoryId),
    })
  else if (!(await isOnEtcd(disk, identity.directoryId)))
    throw new PeeringError(
      'this directory belongs to a cluster with built-in Raft: to move that cluster to etcd, take a backup, ' +
        'restore it into a new directory, and start that one with --etcd',
    )
  return new EtcdLog({ ...options, store, transport })
}

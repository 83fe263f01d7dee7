/** The engines that a test cluster can run on. */
import { peerIdOf } from '@leasehold/protocol'
import { type EtcdLimits, EtcdSession, type SpaceOptions } from '@leasehold/server/etcd'
import { RaftLog } from '@leasehold/server/log'
import { bootstrapEntry } from '@leasehold/server/machine'
import type { Etcd } from '@leasehold/server/ports'
import { bootstrapDirectory } from '@leasehold/server/storage'
import { joinEtcdCluster, openEtcdLog } from '#server/member/etcd-lifecycle.js'
import type { ProcessPorts, TestEngine } from './cluster.js'

export interface EtcdSetup extends SpaceOptions {
  readonly prefix: string
  readonly limits?: Partial<EtcdLimits>
  readonly mayBootstrap?: boolean
}

/** A snapshot is written after about 15 small records. */
export const FREQUENT_SNAPSHOTS = { snapshotLogBytes: 10_000 } as const

export function etcdEngine(ports: ProcessPorts, etcd: Etcd, setup: EtcdSetup): TestEngine {
  const session = new EtcdSession({ ...ports, ...setup, etcd })
  const options = {
    ...ports,
    ...setup,
    session,
    onWaiting: (reason: string) => ports.telemetry.log('info', 'waiting', { reason }),
  }
  return {
    initialize: () => joinEtcdCluster(options),
    createLog: (store, machine, transport) => openEtcdLog(options, store, machine, transport),
    release: () => session.close(),
  }
}

/** The voters are n1 to n`count`. */
export function raftEngine(ports: ProcessPorts, count: number): TestEngine {
  const { disk, memberId } = ports
  const names = Array.from({ length: count }, (_, at) => `n${at + 1}`)
  const addresses = Object.fromEntries(names.map((name) => [peerIdOf(name, 'd'), `${name}:1`]))
  const first = bootstrapEntry({ voters: Object.keys(addresses), outgoing: [], learners: [], addresses })
  return {
    initialize: () => bootstrapDirectory(disk, { clusterId: 'raft', memberId, directoryId: 'd' }, first),
    createLog: async (store, _machine, transport) => new RaftLog({ ...ports, store, transport }),
    release: () => {},
  }
}

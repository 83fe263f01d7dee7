/** The command lines of an operator who moves a server to etcd, on the model. */
import type { MemoryDisk } from '@leasehold/server/storage'
import type { Test } from 'tap'
import { type EngineCluster, onModel } from './cluster.js'
import { type EtcdSetup, standaloneEngine } from './engines.js'
import type { Member } from './member.js'

export const IMPORT = { mayImport: true } as const

/** Starts a process with these etcd settings, or with null without `--etcd`. */
export function launch(member: Member, setup: Partial<EtcdSetup> | null): Member {
  const { cluster } = member
  cluster.engine = setup === null ? standaloneEngine : null
  cluster.setup = setup ?? {}
  return member.launch()
}

/** Starts a process. Resolves with `serves`, or with the message that it exits with. */
export async function outcomeOf(member: Member, setup: Partial<EtcdSetup> | null): Promise<string> {
  launch(member, setup)
  await member.cluster.waitFor(`${member.name} serves or exits`, () => member.ready || member.failure !== null)
  return member.ready ? 'serves' : member.exited()
}

/** An empty etcd, and a stopped member n1 with a copy of the directory, or an empty one. */
export async function beforeImport(t: Test, disk?: MemoryDisk): Promise<{ cluster: EngineCluster; server: Member }> {
  const cluster = await onModel(t, 0)
  const server = cluster.add()
  if (disk !== undefined) server.disk = disk.copy({ unsynced: 'lost' })
  return { cluster, server }
}

export async function stateOf(disk: MemoryDisk): Promise<'unmarked' | 'importing' | 'done'> {
  const files = await disk.list()
  return files.includes('on-etcd') ? 'done' : files.includes('import-target') ? 'importing' : 'unmarked'
}

export const allKeys = ({ etcd }: EngineCluster): unknown[] => etcd.get({ key: '/', end: '0' })

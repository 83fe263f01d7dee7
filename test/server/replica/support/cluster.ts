/** A `MemoryCluster` on Raft whose links have a fixed latency, and whose messages a test can intercept. */
import type { ReplicaOptions } from '@leasehold/server/replica'
import { MemoryCluster, type MemoryClusterOptions } from '../../../support/memory-cluster.js'
import { raftEngine, THIS_VERSION, type Version } from '../../../support/memory-member.js'
import { seeded } from '../../../support/random.js'
import { Network } from './network.js'

export type Cluster = MemoryCluster<Network>

/** Resolves once every member is ready. `options` apply to the first process of each member. */
export async function startCluster(
  count: number,
  seed = 1,
  options: Partial<ReplicaOptions> = {},
  { version = THIS_VERSION, ...more }: Pick<MemoryClusterOptions, 'time'> & { version?: Version } = {},
): Promise<Cluster> {
  const setup: MemoryClusterOptions = {
    engine: raftEngine(count),
    random: ({ name, starts }) => seeded(seed * 1_000 + starts * 10 + Number(name.slice(1))),
    stepMs: 5,
  }
  const cluster = new MemoryCluster({ ...setup, seed, ...more }, ({ clock }) => new Network(clock))
  for (let started = 0; started < count; started++) await Object.assign(cluster.add(), { version }).start(options)
  await cluster.ready()
  return cluster
}

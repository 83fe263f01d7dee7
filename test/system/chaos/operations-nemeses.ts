/**
 * The nemeses of ordinary operations on etcd: slow replies, a rebuilt etcd host, and members that are restarted or
 * replaced one at a time. None of them may cost per-key usage, and the scenario checks that none costs history.
 */
import { rm } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ChaosCluster } from './cluster.js'
import { fillLogUntilTrimmed } from './fill-log.js'
import { KeyUsage } from './key-usage.js'
import type { ChaosMember } from './member.js'
import { type Nemesis, pick, withFixedTarget } from './nemeses.js'

const DELAYS_MS = [300, 700, 2_000]
/** A write waits for two round trips, and a follower then for its watch. */
const SLOW_WRITE_MS_MAX = 12_000
/** Two ticks of the replication of per-key buckets, after which a crash of the leader loses nothing. */
const REPLICATION_MS = 2_500

type Inject = (cluster: ChaosCluster, random: () => number, usage: KeyUsage) => Promise<void>

const keepingUsage = (name: string, inject: Inject): Nemesis =>
  withFixedTarget(name, [], 'several', async (cluster, random) => {
    const usage = await KeyUsage.create(await cluster.leader())
    for (const member of cluster.members) await usage.use(member)
    await sleep(REPLICATION_MS)
    await inject(cluster, random, usage)
    await cluster.waitUntilServing()
    for (const member of cluster.members) await usage.check(member)
  })

/** Waits for nothing but `/readyz`, as an orchestrator does. */
async function restart(member: ChaosMember, signal: 'SIGKILL' | 'SIGTERM', disk: 'kept' | 'empty'): Promise<void> {
  await member.end(signal)
  if (disk === 'empty') await rm(member.dataPath, { recursive: true })
  member.start()
  await member.ready()
}

const rolling =
  (disk: 'kept' | 'empty'): Inject =>
  async (cluster, random, usage) => {
    await fillLogUntilTrimmed(cluster)
    const signal = pick(random, ['SIGKILL', 'SIGTERM'] as const)
    for (const member of cluster.members) {
      // A clean stop must keep even the last take.
      if (signal === 'SIGTERM') await usage.use(member)
      await restart(member, signal, disk)
    }
  }

export const OPERATIONS_NEMESES: readonly Nemesis[] = [
  keepingUsage('slow replies from etcd', async (cluster, random) => {
    const delayMs = pick(random, DELAYS_MS)
    cluster.etcd!.delayReplies(delayMs)
    await sleep(2 * delayMs)
    const accepted = await Promise.all(cluster.members.map((member) => member.acceptsWrite(SLOW_WRITE_MS_MAX)))
    cluster.etcd!.delayReplies(0)
    const failed = cluster.members.filter((_, at) => !accepted[at]).map(({ name }) => name)
    if (failed.length > 0) throw new Error(`${failed} accepted no write while etcd answered ${delayMs} ms late`)
  }),
  keepingUsage('rebuild the host of an etcd node', async (cluster, random) => {
    const member = pick(random, cluster.members)
    await cluster.etcd!.whileRebuilt(cluster.etcd!.firstNodeOf(member.number), async () => {
      await restart(member, 'SIGKILL', pick(random, ['kept', 'empty'] as const))
      await cluster.waitUntilServing()
    })
  }),
  keepingUsage('restart members one at a time', rolling('kept')),
  keepingUsage('replace members with empty disks, one at a time', rolling('empty')),
]

/**
 * Measures what more clusters and more members add: one, two and four clusters on prefixes of one etcd, and HTTP load on
 * one and three members. Every member has the same small CPU limit, so that one machine can stand in for several.
 */
import { createClient } from '@leasehold/client'
import { LIMITS } from '@leasehold/protocol'
import { EtcdCluster, etcdMissing } from '#system/etcd-cluster.js'
import { openSessions } from '#system/wire/session.js'
import { BENCH } from '../limits.js'
import type { Unit } from '../load/driver.js'
import { HttpBalancer } from '../load/http-balancer.js'
import { type ClusterLoad, CORES_PER_MEMBER, measureLimited } from '../load/limited-rounds.js'
import { rotated } from '../measure/scaling.js'
import { CountedTakes, shortKey } from '../raw/counted-takes.js'
import { rawCycles } from '../raw/cycles.js'
import { customerKeys } from '../raw/takes.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { Cluster, ETCD_NODES } from '../system/cluster.js'
import { cpuLimitUnavailable, PERIOD_US } from '../system/cpu-limit.js'
import { skipIfUnavailable } from './notes.js'

const CLUSTER_COUNTS = [1, 2, 4] as const
const MEMBER_COUNTS = [1, 3] as const
const SESSION_LOADS = ['Lock cycles', 'Allowance takes'] as const
const HTTP_LOADS = ['HTTP lock cycles', 'HTTP per-key takes', 'HTTP shared takes'] as const

const rowName = (load: string, count: number, of: 'cluster' | 'member'): string =>
  `${load}, ${count} ${of}${count === 1 ? '' : 's'}`

const KEYS = 10_000
const IN_FLIGHT_PER_CLUSTER = 256
/** The same for any number of members: the same callers, behind one load balancer. */
const HTTP_IN_FLIGHT = 64
/** Admits every take, but refills slowly, so that all buckets stay in memory and are replicated. */
const PER_KEY_RATE = { tokens: 1_000_000, perMs: 86_400_000 }
const SHARED_RATE = { tokens: LIMITS.quotaTokensMax, perMs: 1_000_000 }

export const scaleUnavailable = (): string | null => cpuLimitUnavailable() ?? (etcdMissing() || null)

/** An etcd, and the clusters and connections on it. */
class Deployment {
  readonly etcd: EtcdCluster
  readonly #bench: Bench
  readonly #closers: (() => unknown)[] = []

  constructor(bench: Bench, etcd: EtcdCluster) {
    this.#bench = bench
    this.etcd = etcd
    this.onClose(() => etcd.close())
  }

  async startCluster(name: string, members: number): Promise<Cluster> {
    const { parent, profile } = this.#bench
    const sharedEtcd = { etcd: this.etcd, prefix: `/leasehold/${name}/` }
    const cluster = await Cluster.start({ parent, profile, members, network: null, sharedEtcd })
    this.onClose(() => cluster.close())
    return cluster
  }

  onClose(close: () => unknown): void {
    this.#closers.push(close)
  }

  async close(): Promise<void> {
    for (const close of this.#closers.toReversed()) await close()
  }
}

/** A cluster, with a unit for each load. */
interface Target<Load extends string> {
  readonly cluster: Cluster
  readonly units: Readonly<Record<Load, Unit>>
}
type SessionLoad = (typeof SESSION_LOADS)[number]
type HttpLoad = (typeof HTTP_LOADS)[number]

async function startSessionTarget(deployment: Deployment, name: string): Promise<Target<SessionLoad>> {
  const cluster = await deployment.startCluster(name, 1)
  const { url } = await cluster.leader()
  const sessions = await openSessions(url, BENCH.connections, 'bench-scale')
  for (const session of sessions) deployment.onClose(() => session.close())
  const takes = await CountedTakes.open(url)
  deployment.onClose(() => takes.close())
  const { unit } = await takes.load('allowance', KEYS, shortKey)
  return { cluster, units: { 'Lock cycles': rawCycles(sessions, 'lock'), 'Allowance takes': unit } }
}

/** Gives each cluster its own virtual users, numbered from 0. */
function spread(targets: readonly Target<SessionLoad>[], load: SessionLoad): ClusterLoad {
  const { length } = targets
  return {
    clusters: targets.map(({ cluster }) => cluster),
    unit: (user, done) => targets[user % length]!.units[load](Math.floor(user / length), done),
    inFlight: length * IN_FLIGHT_PER_CLUSTER,
  }
}

/** The clusters take turns in the smaller configurations, so that every row has equally warm members. */
async function measureClusters(bench: Bench, deployment: Deployment): Promise<Figure[]> {
  const targets: Target<SessionLoad>[] = []
  for (let n = 1; n <= Math.max(...CLUSTER_COUNTS); n++) targets.push(await startSessionTarget(deployment, `c${n}`))
  return measureLimited(bench, {
    etcd: deployment.etcd,
    warmUps: SESSION_LOADS.map((load) => spread(targets, load)),
    groups: SESSION_LOADS.map((load) =>
      CLUSTER_COUNTS.map((count) => ({
        name: rowName(load, count, 'cluster'),
        loadOf: (round) => spread(rotated(targets, round).slice(0, count), load),
      })),
    ),
  })
}

async function startHttpTarget(deployment: Deployment, members: number): Promise<Target<HttpLoad>> {
  const cluster = await deployment.startCluster(`m${members}`, members)
  const client = createClient({ endpoints: cluster.urls, name: 'bench-scale' })
  try {
    await client.setQuota('per-key', { perKey: true, bandwidths: [PER_KEY_RATE] })
    await client.setQuota('shared', { bandwidths: [SHARED_RATE] })
  } finally {
    await client.close()
  }
  const balancer = new HttpBalancer(cluster.urls)
  deployment.onClose(() => balancer.close())
  const units = {
    'HTTP lock cycles': balancer.cycles('lock'),
    'HTTP per-key takes': balancer.takes('per-key', customerKeys(KEYS)),
    'HTTP shared takes': balancer.takes('shared'),
  }
  return { cluster, units }
}

async function measureMembers(bench: Bench, deployment: Deployment): Promise<Figure[]> {
  const targets: Target<HttpLoad>[] = []
  for (const members of MEMBER_COUNTS) targets.push(await startHttpTarget(deployment, members))
  const groups = HTTP_LOADS.map((load) =>
    targets.map(({ cluster, units }) => ({
      name: rowName(load, cluster.servers.length, 'member'),
      loadOf: (): ClusterLoad => ({ clusters: [cluster], unit: units[load], inFlight: HTTP_IN_FLIGHT }),
    })),
  )
  return measureLimited(bench, { etcd: deployment.etcd, warmUps: groups.flat().map((row) => row.loadOf()), groups })
}

export const scale: Scenario = {
  name: 'scale',
  about: '1, 2 and 4 clusters on one etcd, and HTTP load on 1 and 3 members, with equal CPU limits',
  repeats: 1,
  async run(bench) {
    if (skipIfUnavailable(bench, scaleUnavailable())) return []
    const figures: Figure[] = [{ name: 'CPU limit of each member, in cores', value: CORES_PER_MEMBER, unit: '' }]
    for (const measure of [measureClusters, measureMembers]) {
      // A shared etcd compacts itself. The retention is short, so that the rounds include compactions.
      const etcd = await EtcdCluster.start({ nodes: ETCD_NODES, flags: ['--auto-compaction-retention', '30s'] })
      const deployment = new Deployment(bench, etcd)
      figures.push(...(await measure(bench, deployment).finally(() => deployment.close())))
    }
    bench.note(
      `Each of several clusters has one member, and ${IN_FLIGHT_PER_CLUSTER} operations in flight over sessions. HTTP loads have ${HTTP_IN_FLIGHT} in flight in total. Takes cycle through ${KEYS} keys. Only successes count.`,
    )
    bench.note(
      `CPU limits have a period of ${PERIOD_US / 1_000} ms, and members keep their default timeouts. A row that misses a target does not show how Leasehold scales.`,
    )
    return figures
  },
}

/**
 * Measures takes against an allowance, each of which is durable before its reply: on one server, on three members and
 * on etcd, beside two Redis scripts with `appendfsync always`.
 */

import { fill } from '#system/fill.js'
import { leaseholdCluster, leaseholdOnEtcd, leaseholdSingle } from '../competitors/leasehold.js'
import { RedisServer, redis } from '../competitors/redis.js'
import { BENCH } from '../limits.js'
import { compare } from '../load/side-by-side.js'
import { closedLoad, type Load } from '../load/steady-load.js'
import { ALLOWANCE, CountedTakes, checkUsage, shortKey } from '../raw/counted-takes.js'
import type { Bench, Scenario } from '../scenario.js'
import { Cluster } from '../system/cluster.js'
import { isInstalled } from './notes.js'

const KEYS = 100_000
const IN_FLIGHT = 512

export const ALLOWANCE_TAKES = `takes, ${IN_FLIGHT} in flight`
const ALLOWANCE_SERVICES = {
  onRaft: leaseholdCluster.name,
  onEtcd: leaseholdOnEtcd.name,
  single: leaseholdSingle.name,
  deduplicating: 'Redis, deduplicating',
  plain: 'Redis, plain',
} as const
const { onRaft, onEtcd, single, deduplicating, plain } = ALLOWANCE_SERVICES
export const ALLOWANCE_PAIRS = { deduplicating: [single, deduplicating], plain: [single, plain] } as const

interface CheckedLoad extends Load {
  /** Throws unless the recorded usage equals the admissions. */
  check(): Promise<void>
}

async function startLeasehold(bench: Bench, name: string, keys: number): Promise<CheckedLoad> {
  const { parent, profile } = bench
  const members = name === single ? 1 : 3
  const cluster = bench.own(await Cluster.start({ parent, profile, members, onEtcd: name === onEtcd, network: null }))
  const takes = bench.own(await CountedTakes.open((await cluster.leader()).url))
  const { unit, setup, check } = await takes.load('bench/allowance', keys, shortKey)
  await fill(keys, IN_FLIGHT, setup)
  return { ...closedLoad(name, cluster.pids, unit, IN_FLIGHT), check }
}

async function startRedis(bench: Bench, name: string, keys: number): Promise<CheckedLoad> {
  const server = bench.own(await RedisServer.start(bench.parent, BENCH.connections, 'always'))
  let next = 0
  const nextId = name === deduplicating ? () => next++ : undefined
  const { unit, used, admitted } = server.counters({ keys, keyOf: shortKey, limit: ALLOWANCE, nextId })
  await fill(keys, IN_FLIGHT, unit)
  return {
    ...closedLoad(name, server.pids, unit, IN_FLIGHT),
    check: async () => checkUsage(name, await used(), admitted()),
  }
}

export const allowance: Scenario = {
  name: 'allowance',
  about: 'durable takes against a monthly allowance, compared with Redis',
  repeats: BENCH.repeats,
  async run(bench) {
    const keys = Math.ceil(KEYS / bench.shrink)
    const loads: CheckedLoad[] = []
    const replicated = bench.publishedOnly ? [] : [onRaft, ...(isInstalled(bench, leaseholdOnEtcd) ? [onEtcd] : [])]
    for (const name of [...replicated, single]) loads.push(await startLeasehold(bench, name, keys))
    if (isInstalled(bench, redis))
      for (const name of [deduplicating, plain]) loads.push(await startRedis(bench, name, keys))
    const figures = await compare(bench, { workload: ALLOWANCE_TAKES, loads, pairs: Object.values(ALLOWANCE_PAIRS) })
    for (const { check } of loads) await check()
    bench.note(
      `Takes cycle through ${keys} existing keys on ${BENCH.connections} connections. Recorded usage equaled the admissions in every service.`,
    )
    bench.note(
      "Redis is one server with appendfsync always. The plain script is one INCRBY and a comparison. The deduplicating one also keeps each admitted take's ID for 5 minutes. Neither computes windows.",
    )
    return figures
  },
}

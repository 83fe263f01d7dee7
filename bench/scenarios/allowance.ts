/**
 * Measures takes against an allowance, each of which is durable before its reply: on one server beside a Redis script
 * with `appendfsync always`, on three members, and on etcd. Then measures a million keys (allowance-keys.ts).
 */
import { etcd } from '../competitors/etcd.js'
import { RedisServer, redis } from '../competitors/redis.js'
import { BENCH } from '../limits.js'
import type { Unit } from '../load/driver.js'
import { fill } from '../load/fill.js'
import { compare } from '../load/side-by-side.js'
import { ALLOWANCE, CountedTakes, checkUsage, shortKey } from '../raw/counted-takes.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { Cluster } from '../system/cluster.js'
import { measureManyKeys } from './allowance-keys.js'
import { isInstalled } from './notes.js'

const KEYS = 100_000
const IN_FLIGHT = 512
const FEW_IN_FLIGHT = 64
/** Passes over all keys before measuring. The first creates them. */
const WARM_PASSES = 2

async function measure(bench: Bench, label: string, cluster: Cluster, other: RedisServer | null): Promise<Figure[]> {
  const keys = Math.ceil(KEYS / bench.shrink)
  const takes = await CountedTakes.open((await cluster.leader()).url)
  const warmUp = (unit: Unit) => fill(WARM_PASSES * keys, IN_FLIGHT, unit)
  try {
    const { unit, setup, check } = await takes.load('bench/allowance', keys, shortKey)
    const pids = [...cluster.servers, ...(cluster.etcd?.nodes ?? [])].flatMap(({ pid }) => pid ?? [])
    const counters = other?.counters(keys, shortKey, ALLOWANCE)
    const theirs = other && { unit: counters!.unit, pids: other.pids }
    await warmUp(setup)
    if (theirs !== null) await warmUp(theirs.unit)
    const figures: Figure[] = []
    for (const inFlight of cluster.servers.length === 1 ? [IN_FLIGHT, FEW_IN_FLIGHT] : [IN_FLIGHT])
      figures.push(...(await compare(bench, `${label}, ${inFlight} in flight`, inFlight, { unit, pids }, theirs)))
    await check()
    if (counters !== undefined) checkUsage('Redis', await counters.used(), counters.admitted())
    return figures
  } finally {
    await takes.close()
    await cluster.close()
  }
}

export const allowance: Scenario = {
  name: 'allowance',
  about: 'durable takes against a monthly allowance (compared with Redis); memory and stalls with a million keys',
  repeats: 1,
  optIn: true,
  async run(bench) {
    const { parent, profile } = bench
    const start = (members: number, onEtcd = false) =>
      Cluster.start({ parent, profile, members, onEtcd, network: null })
    const other = isInstalled(bench, redis) ? await RedisServer.start(parent, BENCH.connections, 'always') : null
    const figures: Figure[] = []
    try {
      figures.push(...(await measure(bench, '1 member', await start(1), other)))
    } finally {
      await other?.close()
    }
    figures.push(...(await measure(bench, '3 members', await start(3), null)))
    if (isInstalled(bench, etcd)) figures.push(...(await measure(bench, 'on etcd', await start(3, true), null)))
    bench.note(
      `Takes cycle through ${Math.ceil(KEYS / bench.shrink)} keys on ${BENCH.connections} connections, after ${WARM_PASSES} unmeasured passes. Recorded usage equaled the admissions in every service.`,
    )
    bench.note(
      'Redis is one server with appendfsync always. Its script is one INCRBY and a comparison, sent by pipelined EVALSHA. Unlike Leasehold, it neither deduplicates retries nor computes windows.',
    )
    return [...figures, ...(await measureManyKeys(bench))]
  },
}

/**
 * Measures the cost of a rate-limit decision: in the client from prefetched tokens, and on the server compared with a
 * Lua token bucket in Redis. Also measures log entries per second, at 1,000 decisions per second and at full speed.
 */
import { type Client, createClient } from '@leasehold/client'
import { openSessions, type RawSession } from '#system/wire/session.js'
import { RedisServer, redis } from '../competitors/redis.js'
import { BENCH } from '../limits.js'
import { openLoop, type Unit } from '../load/driver.js'
import { compare, type Pair } from '../load/side-by-side.js'
import { closedLoad } from '../load/steady-load.js'
import { median } from '../measure/latency.js'
import { customerKeys, rawTakes } from '../raw/takes.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { ServerProcess } from '../system/server.js'
import { isInstalled } from './notes.js'

const ROUNDS = 60
const WARM_ROUNDS = 10
const CALLS = 20_000
const IN_FLIGHT = 64
/** High enough that nothing is denied, so that only admissions are measured. */
const UNLIMITED = { tokens: 1_000_000_000, perMs: 1_000, burst: 1_000_000_000 }
const PER_KEY = { tokens: 100, perMs: 1_000, burst: 100 }
const KEYS = [1_000, 1_000_000] as const
const SLOW_PER_S = 1_000
const QUOTA_PAIR: Pair = ['Leasehold', 'Redis']

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Returns nanoseconds per call. The count keeps the calls from being optimized away. */
function timeCalls(call: () => boolean | number): number {
  let good = 0
  const startMs = performance.now()
  for (let i = 0; i < CALLS; i++) if (call()) good++
  const ns = ((performance.now() - startMs) * 1e6) / CALLS
  if (good < CALLS) throw new Error(`${CALLS - good} of ${CALLS} were denied`)
  return ns
}

async function measureClient(bench: Bench, client: Client): Promise<Figure[]> {
  await client.setQuota('bench/local', { bandwidths: [UNLIMITED] })
  const quota = client.quota('bench/local')
  const takes: number[] = []
  const clocks: number[] = []
  await quota.take(1)
  for (let round = -WARM_ROUNDS; round < ROUNDS; round++) {
    // The prefetch follows demand, so create demand until the client holds enough tokens for a round.
    while (quota.peek() < CALLS) {
      await quota.take(Math.min(CALLS, 1_000))
      await sleep(1)
    }
    const takeNs = timeCalls(() => quota.tryTake(1).ok)
    const clockNs = timeCalls(() => performance.now())
    if (round < 0) continue
    takes.push(takeNs)
    clocks.push(clockNs)
  }
  bench.note(
    `tryTake: ${ROUNDS} rounds of ${CALLS} calls, alternating with as many calls of performance.now(). The ratio is the median over rounds.`,
  )
  return [
    { name: 'tryTake()', value: median(takes), unit: 'ns' },
    {
      name: 'tryTake / performance.now()',
      value: median(takes.map((ns, i) => ns / clocks[i]!)),
      unit: 'x',
      target: { sense: 'at most', times: 4, of: 'absolute' },
    },
  ]
}

async function measureServer(bench: Bench, { pid }: ServerProcess, sessions: readonly RawSession[]): Promise<Figure[]> {
  const other = isInstalled(bench, redis) ? await RedisServer.start(bench.parent, BENCH.connections, 'everysec') : null
  const measure = (workload: string, ours: Unit, keys: readonly string[], { tokens, burst }: typeof PER_KEY) => {
    const loads = [closedLoad(QUOTA_PAIR[0], [pid], ours, IN_FLIGHT)]
    if (other !== null) loads.push(closedLoad(QUOTA_PAIR[1], other.pids, other.takes(keys, tokens, burst), IN_FLIGHT))
    return compare(bench, { workload, loads, pairs: [QUOTA_PAIR] })
  }
  try {
    const figures = await measure('shared quota', rawTakes(sessions, 'bench/exact'), ['bucket'], UNLIMITED)
    for (const count of KEYS) {
      const keys = customerKeys(count)
      const workload = `per key, ${count.toLocaleString('en')} keys`
      figures.push(...(await measure(workload, rawTakes(sessions, 'bench/per-key', keys), keys, PER_KEY)))
    }
    bench.note(
      `Server-side decisions have ${IN_FLIGHT} in flight. Redis is one server with an fsync every second, and gets the same keys by pipelined EVALSHA. Their rounds alternate.`,
    )
    return figures
  } finally {
    await other?.close()
  }
}

async function commitIndex(server: ServerProcess): Promise<number> {
  const response = await fetch(`${server.url}/v1/cluster`)
  return ((await response.json()) as { commitIndex: number }).commitIndex
}

/** Log entries committed per second during the load. */
async function entriesPerS(server: ServerProcess, load: () => Promise<unknown>): Promise<number> {
  const [before, startMs] = [await commitIndex(server), performance.now()]
  await load()
  return ((await commitIndex(server)) - before) / ((performance.now() - startMs) / 1_000)
}

async function measureLogTraffic(bench: Bench, server: ServerProcess, client: Client): Promise<Figure[]> {
  const { seconds } = bench
  // Use a new quota: the client may have prefetched enough of another one to last the whole measurement.
  await client.setQuota('bench/slow', { bandwidths: [UNLIMITED] })
  const slowQuota = client.quota('bench/slow')
  await slowQuota.take(1)
  const unit: Unit = (_, done) => queueMicrotask(() => done(slowQuota.tryTake(1).ok || slowQuota.peek() === 0))
  const slowLoad = { unit, ratePerS: SLOW_PER_S, inFlightMax: IN_FLIGHT }
  await openLoop({ ...slowLoad, seconds: 1 })
  const slow = await entriesPerS(server, () => openLoop({ ...slowLoad, seconds }))
  const quota = client.quota('bench/local')
  let decisions = 0
  const startMs = performance.now()
  const fast = await entriesPerS(server, async () => {
    while (performance.now() - startMs < seconds * 1_000) {
      for (let i = 0; i < CALLS; i++) if (quota.tryTake(1).ok) decisions++
      await sleep(1)
    }
  })
  const perS = (decisions * 1_000) / (performance.now() - startMs)
  return [
    { name: `log entries at ${SLOW_PER_S} decisions/s`, value: slow, unit: '/s' },
    { name: 'client-side decisions at full speed, one process', value: perS, unit: '/s' },
    { name: 'log entries at full speed', value: fast, unit: '/s' },
    {
      name: 'log entries, full speed / 1000 decisions/s',
      value: fast / slow,
      unit: 'x',
      target: { sense: 'at most', times: 1.5, of: 'absolute' },
    },
  ]
}

export const quota: Scenario = {
  name: 'quota',
  about: 'rate-limit decisions in the client and on the server (compared with Redis), and the log traffic they cause',
  repeats: BENCH.repeats,
  async run(bench) {
    const server = await bench.startServer()
    const client = createClient({ endpoints: [server.url], name: 'bench-quota' })
    const sessions = await openSessions(server.url, BENCH.connections, 'bench-quota')
    try {
      const all = await measureClient(bench, client)
      await client.setQuota('bench/exact', { bandwidths: [UNLIMITED] })
      await client.setQuota('bench/per-key', { bandwidths: [PER_KEY], perKey: true })
      all.push(...(await measureServer(bench, server, sessions)))
      all.push(...(await measureLogTraffic(bench, server, client)))
      return all
    } finally {
      for (const session of sessions) session.close()
      await client.close()
    }
  },
}

/**
 * Measures quota utilization and fairness: how much of a limit is admitted under full demand and after a failover, and
 * how the tenants of one parent quota fare when one of them requests 100x its share.
 */
import { type Client, createClient, LeaseholdError, type Quota } from '@leasehold/client'
import { type LoadResult, openLoop, type Unit } from '../load/driver.js'
import { Admissions } from '../measure/admissions.js'
import { openSessions } from '../raw/session.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'

const CLIENTS = 6
/** The burst is well above 2 × (rate × draw cycle + prefetched tokens), which full utilization needs. */
const FULL = { name: 'bench/fairness/full', tokens: 1_000, perMs: 1_000, burst: 1_000 }
const PARENT = { name: 'bench/fairness/parent', tokens: 1_000, perMs: 1_000, burst: 1_000 }
const TENANTS = 5
/** Fraction of its fair share that a normal tenant requests. */
const NORMAL_SHARE = 0.9
/** Multiple of its fair share that the greedy tenant requests. */
const GREEDY_MULTIPLE = 100
const ADMITTED_AT_LEAST = 0.97
const AFTER_AT_LEAST = 0.95
const OTHERS_AT_LEAST = 0.95
const P99_TIMES = 2
const IN_FLIGHT = 4_096
const GREEDY_IN_FLIGHT = 8
const FULL_BURST = { name: 'bench/fairness/whole', tokens: 20, perMs: 1_000, burst: 20 }
const FULL_BURST_AT_LEAST = 0.6
const BACKOFF_MS_MAX = 200

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Takes tokens one at a time, as fast as possible, until stopped. */
async function takeGreedily(quota: Quota, state: { stopped: boolean }, admitted: () => void): Promise<void> {
  while (!state.stopped) {
    try {
      await quota.take(1, { timeout: '2s' })
      admitted()
      while (!state.stopped && quota.tryTake().ok) admitted()
    } catch (error) {
      if (!(error instanceof LeaseholdError)) throw error
      await sleep(5)
    }
  }
}

async function measureFullDemand(bench: Bench, cluster: Cluster, clients: readonly Client[]): Promise<Figure[]> {
  const { name, tokens, perMs, burst } = FULL
  await clients[0]!.setQuota(name, { bandwidths: [{ tokens, perMs, burst }] })
  const admissions = new Admissions([FULL], performance.now())
  const state = { stopped: false, worst: 0 }
  const admit = () => {
    const excess = admissions.admit(1, performance.now())
    if (excess !== null) state.worst = Math.max(state.worst, excess.tokens)
  }
  const loops = clients.map((client) => takeGreedily(client.quota(name), state, admit))
  const perS = (1_000 * tokens) / perMs
  /** Tokens admitted over the next `ms`, as a fraction of the refill. */
  const share = async (ms: number) => {
    const [before, startMs] = [admissions.admitted, performance.now()]
    await sleep(ms)
    return (admissions.admitted - before) / ((perS * (performance.now() - startMs)) / 1_000)
  }
  await sleep(bench.seconds * 600)
  const steady = await share(bench.seconds * 2_000)
  const leader = await cluster.leader()
  await leader.kill()
  await cluster.leader(leader)
  const first = await share(1_000)
  const after = await share(bench.seconds * 600)
  state.stopped = true
  await Promise.all(loops)
  leader.respawn()
  await leader.ready()
  bench.note(
    `Full demand: ${CLIENTS} library clients take single tokens as fast as they can, from a limit of ${perS}/s.`,
  )
  return [
    targetFigure('full demand: admitted / limit', steady, 'at least', ADMITTED_AT_LEAST),
    { name: 'leader killed: admitted / limit, first second with the new leader', value: first, unit: 'x' },
    targetFigure('leader killed: admitted / limit, after the first second', after, 'at least', AFTER_AT_LEAST),
    targetFigure('tokens above the bound, worst window', state.worst, 'at most', 0),
  ]
}

function targetFigure(name: string, value: number, sense: 'at most' | 'at least', times: number): Figure {
  return { name, value, unit: 'x', target: { sense, times, of: 'absolute' } }
}

/** Takes tokens at a fixed rate. A denial counts as a failure. */
function takeAtRate(quota: Quota, ratePerS: number, seconds: number): Promise<LoadResult> {
  return openLoop({
    unit: (_, done) => {
      if (quota.tryTake().ok) queueMicrotask(() => done(true))
      else
        quota.take(1, { timeout: '1s' }).then(
          () => done(true),
          () => done(false),
        )
    },
    ratePerS,
    inFlightMax: IN_FLIGHT,
    seconds,
    warmSeconds: seconds / 2,
  })
}

async function measureTenants(bench: Bench, clients: readonly Client[]): Promise<Figure[]> {
  const { name: parent, tokens, perMs, burst } = PARENT
  const bandwidths = [{ tokens, perMs, burst }]
  await clients[0]!.setQuota(parent, { bandwidths })
  const quotas: Quota[] = []
  for (let n = 0; n < TENANTS; n++) {
    const name = `${parent}/${n}`
    await clients[0]!.setQuota(name, { bandwidths, parent })
    quotas.push(clients[n % clients.length]!.quota(name))
  }
  const fairPerS = (1_000 * tokens) / perMs / TENANTS
  const normalPerS = fairPerS * NORMAL_SHARE
  const seconds = bench.seconds * 2
  const before = await Promise.all(quotas.map((quota) => takeAtRate(quota, normalPerS, seconds)))
  bench.progress(
    `before: ${before.map(({ perS, latency }) => `${Math.round(perS)}/s p99 ${latency.p99.toFixed(2)}`).join(', ')}`,
  )
  const state = { stopped: false }
  let greedyAdmitted = 0
  const greedyLoop = (async () => {
    while (!state.stopped) {
      // 10 ms worth of requests. Denied ones are not retried.
      for (let i = 0; i < (fairPerS * GREEDY_MULTIPLE) / 100; i++) if (quotas[0]!.tryTake().ok) greedyAdmitted++
      await sleep(10)
    }
  })()
  const [startMs, early] = [performance.now(), greedyAdmitted]
  const during = await Promise.all(quotas.slice(1).map((quota) => takeAtRate(quota, normalPerS, seconds)))
  const greedyPerS = ((greedyAdmitted - early) * 1_000) / (performance.now() - startMs)
  state.stopped = true
  await greedyLoop
  bench.progress(
    `during: ${during.map(({ perS, latency }) => `${Math.round(perS)}/s p99 ${latency.p99.toFixed(2)}`).join(', ')}`,
  )
  const others = before.slice(1)
  const kept = Math.min(...during.map(({ perS }, i) => perS / others[i]!.perS))
  const p99s = (loads: readonly LoadResult[]) => Math.max(...loads.map(({ latency }) => latency.p99))
  bench.note(
    `${TENANTS} tenants share a parent quota. Each requests ${NORMAL_SHARE}x its fair share of ${fairPerS}/s in an open loop; then one requests ${GREEDY_MULTIPLE}x its share.`,
  )
  return [
    { name: 'greedy tenant: admitted / fair share', value: greedyPerS / fairPerS, unit: 'x' },
    targetFigure('other tenants: admitted during / before, worst', kept, 'at least', OTHERS_AT_LEAST),
    { name: 'other tenants: p99 before, worst', value: p99s(others), unit: 'ms' },
    { name: 'other tenants: p99 during, worst', value: p99s(during), unit: 'ms' },
    targetFigure('other tenants: p99 during / before', p99s(during) / p99s(others), 'at most', P99_TIMES),
  ]
}

/** Fairness with server-side decisions (`admit`), which deny a request rather than wait for tokens. */
async function measureServerDecisions(bench: Bench, cluster: Cluster, clients: readonly Client[]): Promise<Figure[]> {
  const fairPerS = (1_000 * PARENT.tokens) / PARENT.perMs / TENANTS
  const seconds = bench.seconds * 2
  const admits = async (n: number): Promise<number> => {
    let [requested, admitted] = [0, 0]
    const unit: Unit = (_, done) => {
      requested++
      clients[n % clients.length]!.admit(`${PARENT.name}/${n}`).then(
        (one) => {
          if (one.admitted) admitted++
          done(true)
        },
        () => done(false),
      )
    }
    await openLoop({
      unit,
      ratePerS: fairPerS * NORMAL_SHARE,
      inFlightMax: IN_FLIGHT,
      seconds,
      warmSeconds: seconds / 2,
    })
    return admitted / requested
  }
  const sessions = (await Promise.all(cluster.urls.map((url) => openSessions(url, 1, 'bench-fairness-greedy')))).flat()
  const state = { stopped: false }
  for (const session of sessions) {
    const next = () => {
      if (!state.stopped) session.take(`${PARENT.name}/0`, 1, null, () => setTimeout(next, 1))
    }
    for (let user = 0; user < GREEDY_IN_FLIGHT; user++) next()
  }
  const others = await Promise.all(Array.from({ length: TENANTS - 1 }, (_, i) => admits(i + 1)))
  state.stopped = true
  for (const session of sessions) session.close()
  bench.progress(`server-side decisions: ${others.map((share) => share.toFixed(3)).join(', ')}`)
  bench.note(
    `Server-side decisions: the same tenants request each token from a member. The greedy tenant keeps ${GREEDY_IN_FLIGHT} requests in flight at each of the three members.`,
  )
  return [
    targetFigure(
      'server-side decisions: other tenants, admitted / requested, worst',
      Math.min(...others),
      'at least',
      OTHERS_AT_LEAST,
    ),
  ]
}

/** Utilization when each request needs the whole burst, and several members get requests concurrently. */
async function measureFullBurst(bench: Bench, clients: readonly Client[]): Promise<Figure[]> {
  const { name, tokens, perMs, burst } = FULL_BURST
  await clients[0]!.setQuota(name, { bandwidths: [{ tokens, perMs, burst }] })
  const state = { stopped: false }
  let admitted = 0
  const loops = clients.map(async (client) => {
    while (!state.stopped) {
      const one = await client.admit(name, null, burst)
      if (one.admitted) admitted += burst
      else await sleep(Math.min(one.retryAfterMs, BACKOFF_MS_MAX))
    }
  })
  const startMs = performance.now()
  await sleep(bench.seconds * 2_000)
  const share = admitted / (burst + (tokens * (performance.now() - startMs)) / perMs)
  state.stopped = true
  await Promise.all(loops)
  bench.note(
    `Full-burst requests: ${clients.length} clients request ${burst} tokens at a time, from a quota with a burst of ${burst} and a rate of ${tokens}/s.`,
  )
  return [targetFigure('full-burst requests: admitted / limit', share, 'at least', FULL_BURST_AT_LEAST)]
}

export const fairness: Scenario = {
  name: 'fairness',
  about: 'quota utilization before and after a failover, and isolation from a greedy tenant',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const cluster = await bench.startCluster()
    const { urls } = cluster
    const clients = Array.from({ length: CLIENTS }, (_, i) =>
      createClient({
        endpoints: urls.map((_one, k) => urls[(i + k) % urls.length]!),
        name: `bench-fairness-${i}`,
        preferLeader: false,
      }),
    )
    try {
      return [
        ...(await measureFullDemand(bench, cluster, clients)),
        ...(await measureTenants(bench, clients)),
        ...(await measureServerDecisions(bench, cluster, clients)),
        ...(await measureFullBurst(bench, clients)),
      ]
    } finally {
      await Promise.all(clients.map((client) => client.close()))
    }
  },
}

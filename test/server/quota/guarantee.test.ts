/** A child's `guaranteedPercent` holds for takes that do not wait, while a sibling's takes wait for the same parent. */
import type { Client, QuotaSpecInput } from '@leasehold/client'
import t from '#tap'
import { type MemoryCluster, startServing } from '../../support/memory-cluster.js'

const RUN_MS = 15_000
const cluster: MemoryCluster = await startServing(t)
const clients = cluster.members.map((member) => cluster.client({}, [member]))
const [admin] = clients as [Client]
await cluster.until(admin.setQuota('customers', { perKey: true, bandwidths: ['1000/s'] }))

const sleep = (ms: number) => new Promise<void>((resolve) => cluster.time.after(ms, resolve))

interface Scenario {
  readonly rate: `${number}/s:${number}`
  /** The guarantee of each child whose takes do not wait. */
  readonly percents: readonly number[]
  readonly pauseMs: number
  readonly isTakeAll?: boolean
  readonly jobCost?: number
}

/** Returns the tokens that the job got, and the takes of the others, after a warm-up. */
async function run(parent: string, { rate, percents, pauseMs, isTakeAll, jobCost = 1 }: Scenario) {
  const spec: QuotaSpecInput = { bandwidths: [rate] }
  await admin.setQuota(parent, spec)
  await admin.setQuota(`${parent}/batch`, { ...spec, parent })
  for (const [at, guaranteedPercent] of percents.entries())
    await admin.setQuota(`${parent}/${at}`, { ...spec, parent, guaranteedPercent })
  const startMs = cluster.time.nowMs + 4_000
  const isCounted = () => cluster.time.nowMs >= startMs
  const isOver = () => cluster.time.nowMs >= startMs + RUN_MS
  const counts = { job: 0, admitted: 0, denied: 0 }
  const job = async () => {
    const quota = cluster.client({}, [cluster.members[1]!]).quota(`${parent}/batch`)
    while (!isOver()) {
      await quota.take(jobCost, { timeout: '1m' })
      if (isCounted()) counts.job += jobCost
    }
  }
  const call = async (quota: string) => {
    await sleep(2_000)
    for (let turn = 0; !isOver(); turn++) {
      const client = clients[turn % clients.length]!
      const items = [{ quota: 'customers', key: parent }, { quota }]
      const { admitted } = await (isTakeAll ? client.takeAll(items) : client.admit(quota))
      if (isCounted()) counts[admitted ? 'admitted' : 'denied']++
      await sleep(pauseMs * (0.8 + 0.4 * cluster.random.next()))
    }
  }
  await Promise.all([job(), ...percents.map((_, at) => call(`${parent}/${at}`))])
  return counts
}

const PROTECTED: Record<string, Scenario> = {
  frequent: { rate: '12/s:10', percents: [80], pauseMs: 300 },
  rare: { rate: '12/s:10', percents: [80], pauseMs: 3_000 },
  takeAll: { rate: '12/s:10', percents: [80], pauseMs: 1_000, isTakeAll: true },
  slow: { rate: '2/s:10', percents: [80], pauseMs: 2_000 },
  large: { rate: '12/s:20', percents: [80], pauseMs: 2_000, jobCost: 8 },
}
/** Their headroom would not fit into the bucket beside the job's take. */
const CROWDED: Record<string, Scenario> = {
  many: { rate: '10/s:4', percents: [20, 20, 20, 20, 20], pauseMs: 10_000 },
  whole: { rate: '12/s:10', percents: [100], pauseMs: 10_000, jobCost: 10 },
}

const scenarios = Object.entries({ ...PROTECTED, ...CROWDED })
const results = await cluster.until(Promise.all(scenarios.map(([name, scenario]) => run(name, scenario))))
for (const [at, [name, { rate }]] of scenarios.entries()) {
  const { job, admitted, denied } = results[at]!
  const refill = (Number.parseInt(rate, 10) * RUN_MS) / 1_000
  const share = name in PROTECTED ? 0.9 : 0.75
  if (name in PROTECTED) t.equal(denied, 0, `${name}: ${admitted} takes are admitted, and none is denied`)
  t.ok(job + admitted >= share * refill, `${name}: the job gets the rest, ${job} of ${refill} tokens`)
}

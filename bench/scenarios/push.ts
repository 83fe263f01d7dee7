/**
 * Checks that publishing pool maps is constant work: thousands of clients watch a pool of 100 workers, and must cost
 * the same bytes and writes per second whether no worker, one worker or all workers change. Then a member is killed,
 * and its clients reconnect to the others.
 */
import { type Client, createClient, type PoolWorker } from '@leasehold/client'
import { PoolWatchers } from '../clients/pool-watchers.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import type { ServerProcess } from '../system/server.js'

const POOL = 'bench/push'
const CLIENTS = 10_000
const PROCESSES = 4
const WORKERS = 100
/** Interval between maps. Each phase lasts a whole number of intervals, so all contain the same number of maps. */
const CADENCE_MS = 10_000
/** A map sent early replaces the next scheduled one, so a phase must span several intervals. */
const WINDOWS_MIN = 3

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

interface Change {
  what: string
  act(): Promise<void>
}

/** Creates the pool with all its workers, and returns the change to make in each of the three phases. */
async function prepareChanges(client: Client): Promise<Change[]> {
  const pool = client.pool(POOL)
  const workers: PoolWorker[] = []
  const joinAll = async (name: string) => {
    for (let i = 0; i < WORKERS; i++) workers.push(await pool.join(`${name}-${i}`, { ttl: '1h' }))
  }
  await client.setPool(POOL, { workersMax: 2 * WORKERS, settleMs: 0, forgetMs: 0 })
  await joinAll('worker')
  return [
    { what: 'nothing changes', act: async () => {} },
    {
      what: 'one worker changes',
      act: async () => {
        await workers.shift()!.leave()
        workers.push(await pool.join('one-more', { ttl: '1h' }))
      },
    },
    {
      what: 'all workers change',
      act: async () => {
        const before = workers.splice(0)
        await joinAll('other')
        for (const worker of before) await worker.leave()
      },
    },
  ]
}

interface Fixture {
  bench: Bench
  client: Client
  watchers: PoolWatchers
  cluster: Cluster
}

/** Runs one phase. Returns its figures, and the bytes per client per second. */
async function runPhase(
  { bench, client, watchers, cluster }: Fixture,
  { what, act }: Change,
): Promise<[Figure[], number]> {
  bench.progress(what)
  const windows = Math.max(WINDOWS_MIN, Math.round((bench.seconds * 1_000) / CADENCE_MS))
  const before = await watchers.stats()
  const cpuBefore = await totalCpuMs(cluster.servers)
  const startMs = Date.now()
  await act()
  const { version } = (await client.getPool(POOL))!
  await sleep(windows * CADENCE_MS - (Date.now() - startMs))
  const after = await watchers.stats()
  const seconds = (Date.now() - startMs) / 1_000
  const share = ((await totalCpuMs(cluster.servers)) - cpuBefore) / seconds / 1_000 / cluster.servers.length
  const each = (of: 'bytes' | 'reads') => (after[of] - before[of]) / seconds / watchers.count
  const figures: Figure[] = [
    { name: `${what}: bytes per client per second`, value: each('bytes'), unit: '' },
    { name: `${what}: writes per client per second`, value: each('reads'), unit: '' },
    { name: `${what}: CPU cores per member`, value: share, unit: 'x' },
  ]
  const lastS = ((await watchers.waitForVersion(version)) - startMs) / 1_000
  if (lastS > 0) figures.push({ name: `${what}: time to reach the last client`, value: lastS, unit: 's' })
  return [figures, each('bytes')]
}

async function measureMemberKill({ bench, watchers, cluster }: Fixture): Promise<Figure[]> {
  bench.progress('one member killed')
  const { dials } = await watchers.stats()
  const startMs = Date.now()
  await cluster.servers.find(({ url }) => url !== cluster.urls[0])!.kill()
  await sleep(1_000)
  while ((await watchers.stats()).open < watchers.count) await sleep(100)
  const backS = (Date.now() - startMs) / 1_000
  const again = (await watchers.stats()).dials - dials
  const lost = watchers.count / cluster.servers.length
  return [
    { name: 'member killed: time until all clients reconnect', value: backS, unit: 's' },
    { name: 'member killed: connection attempts per affected client', value: again / lost, unit: 'x' },
  ]
}

export const push: Scenario = {
  name: 'push',
  about: 'pool maps pushed to 10,000 clients: bytes, writes and CPU time as no, one or all workers change',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const cluster = await bench.startCluster()
    const client = createClient({ endpoints: cluster.urls, name: 'bench-push' })
    const count = Math.max(8, Math.round(CLIENTS / bench.shrink))
    const changes = await prepareChanges(client)
    const watchers = new PoolWatchers({ urls: cluster.urls, pool: POOL, count }, Math.min(PROCESSES, count))
    const fixture = { bench, client, watchers, cluster }
    try {
      await watchers.waitForVersion((await client.getPool(POOL))!.version)
      const figures: Figure[] = []
      const bytes: number[] = []
      for (const change of changes) {
        const [found, each] = await runPhase(fixture, change)
        figures.push(...found)
        bytes.push(each)
      }
      const [quiet, , busy] = bytes as [number, number, number]
      figures.push({
        name: 'bytes, all workers change / nothing changes',
        value: busy / quiet,
        unit: 'x',
        target: { sense: 'at most', times: 1.05, of: 'absolute' },
      })
      figures.push(...(await measureMemberKill(fixture)))
      const members = cluster.servers.length
      bench.note(`${count} clients in ${PROCESSES} processes watch ${WORKERS} workers, through ${members} members.`)
      return figures
    } finally {
      watchers.close()
      await client.close()
    }
  },
}

/** Total CPU time that the servers have used, in milliseconds. */
async function totalCpuMs(servers: readonly ServerProcess[]): Promise<number> {
  let sum = 0
  for (const server of servers) sum += await server.cpuMs()
  return sum
}

/**
 * Measures `admit()` on three members on etcd, from clients that list all three, beside rate-limiter-flexible on Redis. Each
 * load also runs with `preferLeader: false`, which shows what the move to the leader gains or costs.
 */
import { type Client, createClient } from '@leasehold/client'
import { leaseholdOnEtcd } from '../competitors/leasehold.js'
import { RedisServer, redis } from '../competitors/redis.js'
import { CLIENT } from '../libraries/names.js'
import { createQuotas, leaseholdLimiter, takes } from '../libraries/operations.js'
import { flexibleLimiter, redisClients } from '../libraries/peers.js'
import { BENCH } from '../limits.js'
import { closedLoop, type Unit } from '../load/driver.js'
import { underOneLeader } from '../load/one-leader.js'
import { compare, type Pair, ratioName } from '../load/side-by-side.js'
import { closedLoad, type Load } from '../load/steady-load.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import { isInstalled, skipIfUnavailable } from './notes.js'

const STAYING = 'admit without the move'
export const TO_REDIS: Pair = [CLIENT.admit, CLIENT.flexible]
const TO_STAYING: Pair = [CLIENT.admit, STAYING]
const PAIRS: readonly Pair[] = [TO_REDIS, [STAYING, CLIENT.flexible], TO_STAYING]
/** A client's first search for the leader starts within 2 s. */
const LEAD_IN_SECONDS = 2.5

interface Workload {
  readonly name: string
  readonly clients: number
  /** Of all clients together. */
  readonly inFlight: number
  /** The least throughput of `admit`, as a multiple of the pair's other service. */
  readonly aim: { readonly pair: Pair; readonly times: number }
}

export const TAKES_WORKLOADS: readonly Workload[] = [
  { name: 'one busy client', clients: 1, inFlight: 64, aim: { pair: TO_REDIS, times: 1.4 } },
  { name: 'one at a time', clients: 1, inFlight: 1, aim: { pair: TO_REDIS, times: 1 } },
  { name: '200 light clients', clients: 200, inFlight: 200, aim: { pair: TO_STAYING, times: 1 } },
]

const endpointOf = (client: Client): string | null => client.stats().connections.endpoint

/** Gives each virtual user its own client, if there are enough. */
const together =
  (units: readonly Unit[]): Unit =>
  (user, done) =>
    units[user % units.length]!(user, done)

/** Clients choose their first member at random. A lone one is replaced until that is a follower, the harder case. */
async function connect(bench: Bench, cluster: Cluster, count: number, preferLeader: boolean): Promise<Client[]> {
  const leader = await cluster.leader()
  const clients: Client[] = []
  while (clients.length < count) {
    const name = `bench-takes-${clients.length}`
    const client = bench.own(createClient({ endpoints: cluster.urls, name, preferLeader }))
    await client.ready()
    if (count === 1 && endpointOf(client) === leader.url) await client.close()
    else clients.push(client)
  }
  return clients
}

async function leaseholdUnit(clients: readonly Client[]): Promise<Unit> {
  const units: Unit[] = []
  for (const client of clients) units.push(await takes(CLIENT.admit, leaseholdLimiter(client)))
  return together(units)
}

/** One load for each configuration of ioredis, with as many connections as Leasehold has clients. */
async function redisLoads(bench: Bench, server: RedisServer, { clients, inFlight }: Workload): Promise<Load[]> {
  const configurations: Unit[][] = []
  for (let opened = 0; opened < clients; opened++) {
    for (const [i, client] of (await redisClients(bench, server.port)).entries()) {
      configurations[i] ??= []
      configurations[i].push(await takes(CLIENT.flexible, await flexibleLimiter(client)))
    }
  }
  return configurations.map((units) => closedLoad(CLIENT.flexible, server.pids, together(units), inFlight))
}

async function measure(
  bench: Bench,
  cluster: Cluster,
  server: RedisServer | null,
  workload: Workload,
): Promise<Figure[]> {
  const { name, clients, inFlight, aim } = workload
  const moving = await connect(bench, cluster, clients, true)
  const staying = await connect(bench, cluster, clients, false)
  const unit = await leaseholdUnit(moving)
  const loads = [
    closedLoad(CLIENT.admit, cluster.pids, unit, inFlight),
    closedLoad(STAYING, cluster.pids, await leaseholdUnit(staying), inFlight),
    ...(server === null ? [] : await redisLoads(bench, server, workload)),
  ]
  const { failed } = await closedLoop({ unit, inFlight, seconds: LEAD_IN_SECONDS, warmSeconds: 0 })
  const figures = await compare(bench, { workload: name, loads, pairs: PAIRS })
  const { url } = await cluster.leader()
  const atLeader = (service: string, some: readonly Client[]): Figure => ({
    name: `${service}: ${name}, clients at the leader`,
    value: (100 * some.filter((client) => endpointOf(client) === url).length) / clients,
    unit: '%',
  })
  const target = { sense: 'at least', times: aim.times, of: 'absolute' } as const
  return [
    ...figures.map((figure) => (figure.name === ratioName(aim.pair, name) ? { ...figure, target } : figure)),
    atLeader(CLIENT.admit, moving),
    atLeader(STAYING, staying),
    { name: `${CLIENT.admit}: ${name}, failed in the first ${LEAD_IN_SECONDS} s`, value: failed, unit: '' },
  ]
}

export const takesOnThree: Scenario = {
  name: 'takes',
  about:
    'admit() with three members on etcd listed, with and without the move to the leader, beside rate-limiter-flexible',
  repeats: BENCH.repeats,
  members: 3,
  async run(bench) {
    if (bench.members !== 3) throw new Error(`takes needs three members, not --members ${bench.members}`)
    if (skipIfUnavailable(bench, leaseholdOnEtcd.unavailableReason())) return []
    const cluster = await bench.startClusterOnEtcd()
    await createQuotas(bench.own(createClient({ endpoints: cluster.urls, name: 'bench-takes' })))
    const server = isInstalled(bench, redis) ? bench.own(await RedisServer.start(bench.parent, 1, 'everysec')) : null
    const figures: Figure[] = []
    for (const workload of TAKES_WORKLOADS) {
      const once = (): Promise<Figure[]> => measure(bench, cluster, server, workload)
      figures.push(...(await underOneLeader(bench, workload.name, new Map([[leaseholdOnEtcd.name, cluster]]), once)))
    }
    bench.note(
      'A lone client starts at a follower, and is busy with 64 in flight. Light clients start at a random member, ' +
        'have one take in flight each, and share one process. Redis is one server with as many connections. ' +
        'ioredis runs with and without auto-pipelining, and the better counts.',
    )
    return figures
  },
}

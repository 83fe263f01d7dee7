/**
 * Measures failover as each client sees it: the gap between its last acknowledged write before the leader fails and
 * its first one after. The leader is killed with SIGKILL, paused, or partitioned from the other members while clients
 * can still reach it. Clients know all members. Half use the library's defaults and start at the leader, and half are
 * kept at a follower.
 */
import { type Client, createClient } from '@leasehold/client'
import { etcd } from '../competitors/etcd.js'
import { measureWriteGaps } from '../measure/gaps.js'
import { median } from '../measure/latency.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import { PostgresServer, postgresUnavailable } from '../system/postgres-server.js'
import type { ServerProcess } from '../system/server.js'
import { skipIfUnavailable } from './notes.js'
import { startOnPostgres } from './postgres.js'

const FAILOVERS = 20
const CLIENTS = 8
/** Cycles in flight per client. */
const IN_FLIGHT = 4
const STEADY_MS = 1_000
/** A try is void if the leader changes before the fault, or if no client is left in one of the roles. */
const TRIES_PER_FAILOVER = 5
const DIALS_MAX = 100
const ROLES = ['leader', 'follower'] as const
type Role = (typeof ROLES)[number]
/** The gaps of all failovers, by where the client was connected. */
type Gaps = Record<Role, number[]>
const METHOD =
  `${CLIENTS} library clients in one process, each with ${IN_FLIGHT} acquire/release cycles in flight. ` +
  'A write gap runs from the last acknowledged write before the fault to the first one after it.'

/** Injects a fault, and returns the function that heals it. */
type Fault = (bench: Bench, cluster: Cluster, leader: ServerProcess) => Promise<() => Promise<void>>

const killLeader: Fault = async (_bench, _cluster, leader) => {
  await leader.kill()
  return async () => {
    leader.respawn()
    await leader.ready()
  }
}

const pauseLeader: Fault = async (_bench, _cluster, leader) => {
  leader.signal('SIGSTOP')
  return async () => {
    leader.signal('SIGCONT')
    await leader.ready()
  }
}

const partitionLeader: Fault = async ({ network }, { servers }, leader) => {
  const at = servers.indexOf(leader) + 1
  for (let other = 1; other <= servers.length; other++) if (other !== at) network!.cut(at, other)
  return async () => network!.heal()
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Keeps lease names unique, since a closed client can leave a lease behind. */
let writers = 0

/** A client that writes continuously and records the time of each acknowledgment. */
class Writer {
  readonly acknowledgedMs: number[] = []
  #closed = false
  readonly #client: Client
  readonly #loops: Promise<void>[]

  constructor(client: Client) {
    this.#client = client
    this.#loops = Array.from({ length: IN_FLIGHT }, (_, i) => this.#write(`bench/failover/${writers++}/${i}`))
  }

  get endpoint(): string | null {
    return this.#client.stats().connections.endpoint
  }

  async #write(prefix: string): Promise<void> {
    for (let n = 0; !this.#closed; n++) {
      try {
        const lease = await this.#client.acquire(`${prefix}/${n}`, { ttl: '1m' })
        this.acknowledgedMs.push(performance.now())
        await lease.release()
        this.acknowledgedMs.push(performance.now())
      } catch {
        // The library gave up retrying. The failure shows up as part of the gap.
        await sleep(1)
      }
    }
  }

  async close(): Promise<void> {
    this.#closed = true
    await this.#client.close()
    await Promise.all(this.#loops)
  }
}

const roleAt = (endpoint: string | null, leader: ServerProcess): Role =>
  endpoint === leader.url ? 'leader' : 'follower'

/** A client picks its first member at random, so this creates clients until one lands at a member in this role. */
async function connect({ urls }: Cluster, leader: ServerProcess, role: Role, name: string): Promise<Client> {
  for (let dial = 0; dial < DIALS_MAX; dial++) {
    const client = createClient({ endpoints: urls, name, preferLeader: role === 'leader' })
    await client.ready()
    if (roleAt(client.stats().connections.endpoint, leader) === role) return client
    await client.close()
  }
  throw new Error(`none of ${DIALS_MAX} clients connected to a ${role}`)
}

async function startWriters(cluster: Cluster, leader: ServerProcess): Promise<Writer[]> {
  const connecting = Array.from({ length: CLIENTS }, (_, i) =>
    connect(cluster, leader, ROLES[i % ROLES.length]!, `bench-failover-${i}`),
  )
  return (await Promise.all(connecting)).map((client) => new Writer(client))
}

/** Injects the fault repeatedly, each time with new clients, so that it is known where they are connected. */
async function measureGaps(bench: Bench, cluster: Cluster, fault: Fault, what: string): Promise<Gaps> {
  const times = Math.max(1, Math.round(FAILOVERS / bench.shrink))
  const all: Gaps = { leader: [], follower: [] }
  for (let time = 1, tries = 0; time <= times; tries++) {
    if (tries === TRIES_PER_FAILOVER * times) throw new Error('the leader or its clients keep moving without a fault')
    const leader = await cluster.leader()
    const clients = await startWriters(cluster, leader)
    try {
      await sleep(STEADY_MS)
      if ((await cluster.leader()) !== leader) continue
      const roles = clients.map(({ endpoint }) => roleAt(endpoint, leader))
      if (new Set(roles).size < ROLES.length) continue
      const faultMs = performance.now()
      const heal = await fault(bench, cluster, leader)
      const gaps = await measureWriteGaps(
        clients.map(({ acknowledgedMs }) => acknowledgedMs),
        faultMs,
      )
      await heal()
      for (const [i, role] of roles.entries()) all[role].push(gaps[i]!)
      bench.progress(
        `${what} ${time++} of ${times}: gaps ${gaps.map((ms, i) => `${Math.round(ms)} (${roles[i]})`).join(', ')} ms`,
      )
    } finally {
      await Promise.all(clients.map((client) => client.close()))
    }
  }
  return all
}

function figures(what: string, gaps: Gaps, medianMs: number, worstMs: number): Figure[] {
  const figure = (name: string, value: number, times: number): Figure => ({
    name,
    value,
    unit: 'ms',
    target: { sense: 'at most', times, of: 'absolute' },
  })
  return ROLES.flatMap((role) => [
    figure(`${what}: write gap at the ${role}, median`, median(gaps[role]), medianMs),
    figure(`${what}: write gap at the ${role}, max`, Math.max(...gaps[role]), worstMs),
  ])
}

export const failover: Scenario = {
  name: 'failover',
  about: `the leader is killed, paused and partitioned, ${FAILOVERS} times each, while clients write`,
  repeats: 1,
  members: 3,
  network: true,
  async run(bench) {
    const cluster = await bench.startCluster()
    const all = figures('leader killed', await measureGaps(bench, cluster, killLeader, 'kill'), 250, 1_000)
    all.push(...figures('leader paused', await measureGaps(bench, cluster, pauseLeader, 'pause'), 800, 2_000))
    if (bench.network === null) bench.note('Skipped the partition, which needs network namespaces.')
    else
      all.push(
        ...figures('leader partitioned', await measureGaps(bench, cluster, partitionLeader, 'partition'), 800, 2_000),
      )
    bench.note(METHOD)
    return all
  },
}

async function measureOnStore(bench: Bench, cluster: Cluster): Promise<Figure[]> {
  bench.note(METHOD)
  return [
    ...figures('leader killed', await measureGaps(bench, cluster, killLeader, 'kill'), 400, 1_000),
    ...figures('leader paused', await measureGaps(bench, cluster, pauseLeader, 'pause'), 800, 2_000),
  ]
}

export const etcdFailover: Scenario = {
  name: 'etcd-failover',
  about: `the leader of a cluster on etcd is killed and paused, ${FAILOVERS} times each, while clients write`,
  repeats: 1,
  members: 3,
  async run(bench) {
    if (skipIfUnavailable(bench, etcd.unavailableReason())) return []
    return measureOnStore(bench, await bench.startClusterOnEtcd())
  },
}

export const postgresFailover: Scenario = {
  name: 'postgres-failover',
  about: `the leader of two members on PostgreSQL is killed and paused, ${FAILOVERS} times each, while clients write`,
  repeats: 1,
  async run(bench) {
    if (skipIfUnavailable(bench, postgresUnavailable)) return []
    return measureOnStore(bench, await startOnPostgres(bench, bench.own(await PostgresServer.start())))
  },
}

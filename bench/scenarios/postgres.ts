/** Measures lock cycles and allowance takes on PostgreSQL, beside plain tables in the same database. */

import { openSessions } from '#system/wire/session.js'
import { LockTable } from '../competitors/lock-table.js'
import { BENCH } from '../limits.js'
import type { Unit } from '../load/driver.js'
import { underOneLeader } from '../load/one-leader.js'
import { compare, type Pair } from '../load/side-by-side.js'
import { closedLoad, type Load } from '../load/steady-load.js'
import { CountedTakes, shortKey } from '../raw/counted-takes.js'
import { rawCycles } from '../raw/cycles.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { Cluster } from '../system/cluster.js'
import { PostgresServer, postgresUnavailable } from '../system/postgres-server.js'
import { skipIfUnavailable } from './notes.js'

export const ON_POSTGRES = 'Leasehold on PostgreSQL'
const PLAIN = 'plain table'
export const TO_PLAIN_TABLE: Pair = [ON_POSTGRES, PLAIN]
const MEMBERS = 2
/** Few connections suit a hot key, and many let commits share a flush. */
const POOL_SIZES = [8, 64]

interface Workload {
  readonly name: string
  readonly inFlight: number
  /** The keys that takes cycle through. Null for lock cycles. */
  readonly keys: number | null
}

const WORKLOADS: readonly Workload[] = [
  { name: 'cycles, 512 in flight', inFlight: 512, keys: null },
  { name: 'cycles, 64 in flight', inFlight: 64, keys: null },
  { name: 'takes on 64 keys, 64 in flight', inFlight: 64, keys: 64 },
  { name: 'takes on one key, 64 in flight', inFlight: 64, keys: 1 },
  { name: 'cycles, 1 in flight', inFlight: 1, keys: null },
  { name: 'takes, 1 in flight', inFlight: 1, keys: 64 },
]

interface Service {
  readonly name: string
  readonly cluster?: Cluster
  pids(): number[]
  unit(prefix: string, keys: number | null): Promise<Unit>
  /** Throws unless the recorded usage equals the admissions. */
  check(): Promise<unknown>
}

export async function startOnPostgres(bench: Bench, { url: postgresUrl }: PostgresServer): Promise<Cluster> {
  const { parent, profile } = bench
  return bench.own(await Cluster.start({ parent, profile, members: MEMBERS, network: null, postgresUrl }))
}

async function startLeasehold(bench: Bench, postgres: PostgresServer): Promise<Service> {
  const cluster = await startOnPostgres(bench, postgres)
  const checks: (() => Promise<void>)[] = []
  return {
    name: ON_POSTGRES,
    cluster,
    pids: () => [...cluster.pids, ...postgres.pids],
    async unit(prefix, keys) {
      const { url } = await cluster.leader()
      if (keys === null) {
        const sessions = await openSessions(url, BENCH.connections, 'bench-postgres')
        return rawCycles(
          sessions.map((each) => bench.own(each)),
          prefix,
        )
      }
      const { unit, check } = await bench.own(await CountedTakes.open(url)).load(prefix, keys, shortKey)
      checks.push(check)
      return unit
    },
    check: () => Promise.all(checks.map((check) => check())),
  }
}

async function startPlain(bench: Bench, postgres: PostgresServer, connections: number): Promise<Service> {
  const table = bench.own(await LockTable.open(postgres.url, connections))
  return {
    name: PLAIN,
    pids: () => postgres.pids,
    unit: async (prefix, keys) => (keys === null ? table.cycles(prefix) : table.takes(prefix, keys)),
    check: () => table.check(),
  }
}

export const onPostgres: Scenario = {
  name: 'postgres',
  about: 'lock cycles and allowance takes on PostgreSQL, compared with plain tables',
  repeats: BENCH.repeats,
  async run(bench) {
    if (skipIfUnavailable(bench, postgresUnavailable)) return []
    const postgres = bench.own(await PostgresServer.start())
    const services = [await startLeasehold(bench, postgres)]
    for (const connections of POOL_SIZES) services.push(await startPlain(bench, postgres, connections))
    const figures: Figure[] = []
    const clusters = new Map(services.flatMap(({ name, cluster }) => (cluster ? [[name, cluster]] : [])))
    for (const [at, { name: workload, inFlight, keys }] of WORKLOADS.entries()) {
      const measure = async (attempt: number): Promise<Figure[]> => {
        const loads: Load[] = []
        // One operation at a time needs only one pool.
        for (const { name, pids, unit } of inFlight === 1 ? services.slice(0, 1 - POOL_SIZES.length) : services)
          loads.push(closedLoad(name, pids(), await unit(`bench/${at}-${attempt}`, keys), inFlight))
        return compare(bench, { workload, loads, pairs: [TO_PLAIN_TABLE] })
      }
      figures.push(...(await underOneLeader(bench, workload, clusters, measure)))
    }
    for (const { check } of services) await check()
    bench.note(
      `Leasehold has ${MEMBERS} members. PostgreSQL is one server with default settings and no standby. Recorded usage equaled the admissions in every service.`,
    )
    bench.note(
      `The plain table runs one prepared statement for each operation, on ${POOL_SIZES.join(' or ')} connections, whichever is faster. It has no queue, history or deduplication.`,
    )
    return figures
  },
}

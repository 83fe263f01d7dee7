/**
 * Checks a per-key quota of ten per day for 300,000 customers, while members are killed and the limit is changed. No
 * customer may get fewer than ten, or more than ten plus the admissions that a killed leader had not yet replicated.
 */
import { createClient } from '@leasehold/client'
import { ERRORS, OK } from '@leasehold/protocol'
import { MemberSessions } from '../raw/member-sessions.js'
import { GONE } from '../raw/session.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'

const CUSTOMERS = 300_000
const QUOTA = 'bench/customers'
const DAY_MS = 86_400_000
const DAILY_LIMIT = 10
/** The limit before the change. No customer can exhaust it by then. */
const INITIAL_DAILY_LIMIT = 8
const IN_FLIGHT = 192
const ROUNDS = 14
/** Usage that a killed leader may lose: it replicates once per second, plus a margin for messages in flight. */
const UNREPLICATED_MS = 1_500
const RECENT = 1 << 18
/** Minimum length of a round, so that even with few customers a killed leader loses at most one round. */
const ROUND_MS_MIN = 2_000

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Per-customer counts, as observed by the driver. */
class Customers {
  readonly admitted: Uint8Array
  /** Requests whose member died before replying. They may have been admitted. */
  readonly unknown: Uint8Array
  /** Requests admitted so shortly before the leader was killed that its successor may not know of them. */
  readonly unreplicated: Uint8Array
  readonly #recent = new Int32Array(RECENT)
  readonly #recentMs = new Float64Array(RECENT)
  #at = 0

  constructor(count: number) {
    this.admitted = new Uint8Array(count)
    this.unknown = new Uint8Array(count)
    this.unreplicated = new Uint8Array(count)
  }

  settle(customer: number, code: number): void {
    if (code === GONE) this.unknown[customer]!++
    if (code !== OK) return
    this.admitted[customer]!++
    this.#recent[this.#at % RECENT] = customer
    this.#recentMs[this.#at++ % RECENT] = performance.now()
  }

  leaderKilled(): void {
    const sinceMs = performance.now() - UNREPLICATED_MS
    for (let back = 1; back <= Math.min(this.#at, RECENT); back++) {
      const at = (this.#at - back) % RECENT
      if (this.#recentMs[at]! < sinceMs) return
      this.unreplicated[this.#recent[at]!]!++
    }
  }

  count(which: (customer: number) => boolean): number {
    let count = 0
    for (let customer = 0; customer < this.admitted.length; customer++) if (which(customer)) count++
    return count
  }
}

/** Sends one request per customer, spread over the members. Resolves with the number that got no decision. */
function runRound(customers: Customers, sessions: MemberSessions): Promise<number> {
  const count = customers.admitted.length
  let [next, answered, undecided] = [0, 0, 0]
  return new Promise((resolve) => {
    const sendNext = () => {
      if (next === count) return
      const customer = next++
      sessions.next().take(QUOTA, 1, `customer-${customer}`, (code) => {
        customers.settle(customer, code)
        if (code !== OK && code !== ERRORS.QUOTA_EXCEEDED.wire) undecided++
        if (++answered === count) resolve(undecided)
        sendNext()
      })
    }
    for (let user = 0; user < IN_FLIGHT; user++) sendNext()
  })
}

async function measure(bench: Bench, cluster: Cluster, sessions: MemberSessions): Promise<Figure[]> {
  const client = createClient({ endpoints: cluster.urls, name: 'bench-customers' })
  const limit = (tokens: number) =>
    client.setQuota(QUOTA, { bandwidths: [{ tokens, perMs: DAY_MS, burst: tokens }], perKey: true })
  const count = Math.max(1_000, Math.round(CUSTOMERS / bench.shrink))
  const customers = new Customers(count)
  const kill = async (killLeader: boolean) => {
    const leader = await cluster.leader()
    if (killLeader) await sessions.kill(leader, () => customers.leaderKilled())
    else await sessions.kill(cluster.servers.find((server) => server !== leader)!)
  }
  const eventsByRound: { readonly [round: number]: () => Promise<unknown> } = {
    3: () => kill(false),
    5: () => limit(DAILY_LIMIT),
    7: () => kill(true),
    9: () => kill(true),
  }
  try {
    await limit(INITIAL_DAILY_LIMIT)
    const startMs = performance.now()
    let undecided = 0
    for (let roundNumber = 1; roundNumber <= ROUNDS; roundNumber++) {
      const [lost] = await Promise.all([
        runRound(customers, sessions),
        eventsByRound[roundNumber]?.(),
        sleep(ROUND_MS_MIN),
      ])
      undecided += lost
      bench.progress(`round ${roundNumber} of ${ROUNDS} done`)
    }
    const seconds = (performance.now() - startMs) / 1_000
    const { admitted, unknown, unreplicated } = customers
    const over = customers.count((one) => admitted[one]! > DAILY_LIMIT)
    const most = admitted.reduce((max, one) => Math.max(max, one), 0)
    const tooMany = customers.count((one) => admitted[one]! > DAILY_LIMIT + unreplicated[one]!)
    const tooFew = customers.count((one) => admitted[one]! + unknown[one]! < DAILY_LIMIT)
    bench.note(
      `${count} customers sent ${ROUNDS} requests each. ${undecided} requests got no decision, mostly because their member was killed.`,
    )
    return [
      { name: 'decisions, three members', value: (ROUNDS * count) / seconds, unit: '/s' },
      { name: 'customers above the limit of 10', value: over, unit: '' },
      { name: 'most admissions for one customer', value: most, unit: '' },
      ...expectZero('customers above the limit plus the failover allowance', tooMany),
      ...expectZero('customers below the limit of 10', tooFew),
    ]
  } finally {
    await client.close()
  }
}

const expectZero = (name: string, value: number): Figure[] => [
  { name, value, unit: '', target: { sense: 'at most', times: 0, of: 'absolute' } },
]

export const customers: Scenario = {
  name: 'customers',
  about: 'a limit of 10 per day for each of 300,000 customers, while members are killed and the limit changes',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const cluster = await bench.startCluster()
    const sessions = await MemberSessions.open(cluster, 'bench-customers')
    try {
      return await measure(bench, cluster, sessions)
    } finally {
      sessions.close()
    }
  },
}

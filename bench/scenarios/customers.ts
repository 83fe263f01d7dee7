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
const A_DAY = 10
/** The limit before the change. No customer can exhaust it by then. */
const FIRST_A_DAY = 8
const IN_FLIGHT = 192
const ROUNDS = 14
/** Usage that a killed leader may lose: it replicates once per second, plus a margin for messages in flight. */
const FORGOTTEN_MS = 1_500
const RECENT = 1 << 18
/** Minimum length of a round, so that even with few customers a killed leader loses at most one round. */
const ROUND_MS_MIN = 2_000

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Per-customer counts, as observed by the driver. */
class Customers {
  readonly given: Uint8Array
  /** Requests whose member died before replying. They may have been admitted. */
  readonly unknown: Uint8Array
  /** Requests admitted so shortly before the leader was killed that its successor may not know of them. */
  readonly forgotten: Uint8Array
  readonly #recent = new Int32Array(RECENT)
  readonly #recentMs = new Float64Array(RECENT)
  #at = 0

  constructor(count: number) {
    this.given = new Uint8Array(count)
    this.unknown = new Uint8Array(count)
    this.forgotten = new Uint8Array(count)
  }

  settle(customer: number, code: number): void {
    if (code === GONE) this.unknown[customer]!++
    if (code !== OK) return
    this.given[customer]!++
    this.#recent[this.#at % RECENT] = customer
    this.#recentMs[this.#at++ % RECENT] = performance.now()
  }

  leaderKilled(): void {
    const sinceMs = performance.now() - FORGOTTEN_MS
    for (let back = 1; back <= Math.min(this.#at, RECENT); back++) {
      const at = (this.#at - back) % RECENT
      if (this.#recentMs[at]! < sinceMs) return
      this.forgotten[this.#recent[at]!]!++
    }
  }

  count(which: (customer: number) => boolean): number {
    let count = 0
    for (let customer = 0; customer < this.given.length; customer++) if (which(customer)) count++
    return count
  }
}

/** Sends one request per customer, spread over the members. Resolves with the number that got no decision. */
function round(customers: Customers, sessions: MemberSessions): Promise<number> {
  const count = customers.given.length
  let [next, answered, undecided] = [0, 0, 0]
  return new Promise((resolve) => {
    const one = () => {
      if (next === count) return
      const customer = next++
      sessions.next().take(QUOTA, 1, `customer-${customer}`, (code) => {
        customers.settle(customer, code)
        if (code !== OK && code !== ERRORS.QUOTA_EXCEEDED.wire) undecided++
        if (++answered === count) resolve(undecided)
        one()
      })
    }
    for (let slot = 0; slot < IN_FLIGHT; slot++) one()
  })
}

async function measure(bench: Bench, cluster: Cluster, sessions: MemberSessions): Promise<Figure[]> {
  const client = createClient({ endpoints: cluster.urls, name: 'bench-customers' })
  const limit = (tokens: number) =>
    client.setQuota(QUOTA, { bandwidths: [{ tokens, perMs: DAY_MS, burst: tokens }], perKey: true })
  const count = Math.max(1_000, Math.round(CUSTOMERS / bench.shrink))
  const customers = new Customers(count)
  const kill = async (leads: boolean) => {
    const leader = await cluster.leader()
    if (leads) await sessions.kill(leader, () => customers.leaderKilled())
    else await sessions.kill(cluster.servers.find((server) => server !== leader)!)
  }
  const meanwhile: { readonly [round: number]: () => Promise<unknown> } = {
    3: () => kill(false),
    5: () => limit(A_DAY),
    7: () => kill(true),
    9: () => kill(true),
  }
  try {
    await limit(FIRST_A_DAY)
    const startMs = performance.now()
    let undecided = 0
    for (let turn = 1; turn <= ROUNDS; turn++) {
      const [lost] = await Promise.all([round(customers, sessions), meanwhile[turn]?.(), sleep(ROUND_MS_MIN)])
      undecided += lost
      bench.say(`round ${turn} of ${ROUNDS} done`)
    }
    const seconds = (performance.now() - startMs) / 1_000
    const { given, unknown, forgotten } = customers
    const over = customers.count((one) => given[one]! > A_DAY)
    const most = given.reduce((max, one) => Math.max(max, one), 0)
    const tooMany = customers.count((one) => given[one]! > A_DAY + forgotten[one]!)
    const tooFew = customers.count((one) => given[one]! + unknown[one]! < A_DAY)
    bench.note(
      `${count} customers sent ${ROUNDS} requests each. ${undecided} requests got no decision, mostly because their member was killed.`,
    )
    return [
      { name: 'decisions, three members', value: (ROUNDS * count) / seconds, unit: '/s' },
      { name: 'customers above the limit of 10', value: over, unit: '' },
      { name: 'most admissions for one customer', value: most, unit: '' },
      ...none('customers above the limit plus the failover allowance', tooMany),
      ...none('customers below the limit of 10', tooFew),
    ]
  } finally {
    await client.close()
  }
}

const none = (name: string, value: number): Figure[] => [
  { name, value, unit: '', target: { sense: 'at most', times: 0, of: 'absolute' } },
]

export const customers: Scenario = {
  name: 'customers',
  about: 'a limit of 10 per day for each of 300,000 customers, while members are killed and the limit changes',
  repeats: 1,
  members: 3,
  apart: true,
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

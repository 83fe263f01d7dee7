/**
 * The `quarter` scenario: three months of a business that bills by usage, and one more until every invoice is written.
 * Each day has one or two busy periods of a few seconds. The idle time between them is skipped.
 */
import { type Client, LeaseholdError } from '@leasehold/client'
import type { Prng } from '../env/prng.js'
import type { TakeCluster } from '../takes/cluster.js'
import { MEMBER_FAULTS, MemberFaults } from '../takes/member-faults.js'
import { audit } from './audit.js'
import { type Business, PLANS } from './business.js'
import { Calendar, DAY_MS, type Day, dayOfMonth, HOUR_MS, isAnchorDay, MINUTE_MS } from './calendar.js'
import { Caller } from './caller.js'
import { InvoiceJob, JOB_BUGS } from './invoice-job.js'
import { Ledger } from './ledger.js'
import { CUSTOMER_CHANGES, DEPLOYS, type Deploy, Operator } from './operator.js'

/** Each changes to or from daylight saving time in both quarters. Santiago does at midnight, Lord Howe by 30 minutes. */
const TIME_ZONES = ['Europe/Berlin', 'America/New_York', 'America/Santiago', 'Australia/Lord_Howe']
/** One February has 29 days. */
const FIRST_DAYS = ['2027-01-20', '2028-01-20', '2027-08-20'].map((date) => Date.parse(date) / DAY_MS)
const QUARTER_DAYS = 92
/** The last month has ended by then, and its late settles have arrived. */
const CLOSING_DAYS = 33
/** As the guide allows. */
const MISSED_DAYS_MAX = 26
const CALL_MS_MAX = 54 * MINUTE_MS
const CUSTOMERS_MAX = 12
const CALLERS = 3
const CALLS = 16
const BUSY_MS = 600
const FAULT_MS_MAX = 1_500
/** The time that a client gets to refund a failed take or to retry a settle. */
const RECOVERY_MS = 4_000
const ORDINARY_DEPLOYS = DEPLOYS.filter((deploy) => deploy !== 'rename' && deploy !== 'revert')

export const QUARTER_COVERAGE = [
  ...[...CUSTOMER_CHANGES, ...DEPLOYS, 'turn of the month', 'failover'].map((what) => `reserved across: ${what}`),
  ...['take', 'reserve', 'settle'].map((what) => `${what} failed, with an unknown outcome`),
  'resubscription',
  'webhook repeated after a later payment',
  'invoices that start and end on the 1st',
  'take denied',
  'reservation lost in a crash',
  'all members killed',
  'day without the job',
  'old name expired',
  'invoices with several plans',
  ...Object.keys(JOB_BUGS).map((bug) => `caught a job that ${bug}`),
]

class Quarter {
  readonly #business: Business
  readonly #cluster: TakeCluster
  readonly #rng: Prng
  readonly #operator: Operator
  readonly #faults: MemberFaults
  readonly #callers: Caller[]
  readonly #job = new InvoiceJob()
  readonly #buggyJobs = Object.entries(JOB_BUGS).map(([bug, edit]) => ({ bug, job: new InvoiceJob(edit) }))
  readonly #jobClient: Client
  /** The quotas that the job runs for. */
  readonly #billed = new Set<string>()
  /** Each ends a long call. */
  readonly #longCalls: (() => void)[] = []
  /** The true date minus the simulation's time. */
  #offsetMs = 0
  #processes = 0

  constructor(cluster: TakeCluster, rng: Prng) {
    this.#cluster = cluster
    this.#rng = rng
    this.#business = {
      cluster,
      calendar: new Calendar(rng.pick(TIME_ZONES)),
      ledger: new Ledger(),
      dateMs: () => this.#offsetMs + cluster.scheduler.nowMs,
      customers: ['customer-1', 'customer-2', 'customer-3'],
      reserved: new Set(),
      quota: 'api',
    }
    this.#operator = new Operator(this.#business, rng.fork())
    this.#faults = new MemberFaults(cluster, rng.fork())
    this.#callers = Array.from({ length: CALLERS }, () => this.#startCaller())
    this.#jobClient = cluster.createMachine('invoices').createClient({ name: 'invoices', timeout: 60_000 })
  }

  async run(): Promise<void> {
    const rng = this.#rng
    const { calendar } = this.#business
    const first = rng.pick(FIRST_DAYS) + rng.int(10)
    const [renameDay, outageDay] = [first + 10 + rng.int(50), first + 20 + rng.int(70)]
    const last = first + QUARTER_DAYS + CLOSING_DAYS
    await this.#skipTo(calendar.startOf(first - 1))
    await this.#operator.deploy('new limits')
    for (let day = first, jobDay = first, hadOutage = false; day <= last; day++) {
      const hasJob = day >= jobDay || day === last
      if (!hasJob) this.#cluster.count('day without the job')
      else if (day >= outageDay && !hadOutage) [jobDay, hadOutage] = [day + 1 + MISSED_DAYS_MAX, true]
      else jobDay = Math.max(jobDay, day + 1 + (rng.chance(day < first + QUARTER_DAYS ? 0.1 : 0.8) ? rng.int(5) : 0))
      if (day < first + QUARTER_DAYS) await this.#workday(day, hasJob, day === renameDay)
      else if (hasJob) {
        await this.#skipTo(calendar.startOf(day) + 2 * HOUR_MS)
        await this.#runJobs()
      }
    }
    this.#audit()
  }

  /** If a month may end at midnight, the first busy period spans that. Long calls end in the second. */
  async #workday(day: Day, hasJob: boolean, renames: boolean): Promise<void> {
    const rng = this.#rng
    const { calendar, customers, ledger, quota } = this.#business
    if (customers.length < CUSTOMERS_MAX && rng.chance(0.15)) customers.push(`customer-${customers.length + 1}`)
    const renewing = customers.filter((key) => isAnchorDay(day, ledger.anchor({ quota, key }).latest))
    const isTurn = renewing.length > 0
    const keys = [rng.pick(isTurn ? renewing : customers), rng.pick(customers), rng.pick(customers)]
    const startMs = calendar.startOf(day) + (isTurn ? -rng.between(0.5, 1) * BUSY_MS : rng.int(21 * HOUR_MS))
    const hasLongCalls = rng.chance(isTurn ? 0.6 : 0.1)
    await this.#skipTo(startMs)
    await this.#busyPeriod({ keys, hasJob, hasLongCalls, renames })
    if (!hasLongCalls) return
    await this.#skipTo(startMs + rng.between(2 * MINUTE_MS, CALL_MS_MAX))
    await this.#busyPeriod({ keys, hasJob: hasJob && rng.chance(0.3), hasLongCalls: false, renames: false })
  }

  async #busyPeriod(period: {
    keys: string[]
    hasJob: boolean
    hasLongCalls: boolean
    renames: boolean
  }): Promise<void> {
    const rng = this.#rng
    const { scheduler, invariants } = this.#cluster
    const { ledger, dateMs } = this.#business
    const firstCharge = ledger.charges.length
    const sometime = async (task: () => unknown): Promise<unknown> =>
      scheduler.sleep(rng.between(0, BUSY_MS)).then(task)
    const tasks = this.#longCalls.splice(0).map(sometime)
    let workEndMs = 0
    const work = (): Promise<void> => {
      if (period.hasLongCalls && rng.chance(0.4)) return new Promise((resolve) => this.#longCalls.push(resolve))
      const workMs = rng.between(0, BUSY_MS)
      workEndMs = Math.max(workEndMs, scheduler.nowMs + workMs)
      return scheduler.sleep(workMs)
    }
    const call = (): void => {
      const [caller, key] = [rng.pick(this.#callers), rng.pick(period.keys)]
      const plan = rng.chance(0.5) ? undefined : rng.pick(PLANS)
      const done = rng.chance(0.4) ? caller.admit(key, plan) : caller.reserve(key, plan, work)
      done.catch((error: Error) => invariants.fail(`a caller threw: ${error.stack}`))
    }
    for (let calls = 0; calls < CALLS; calls++) tasks.push(sometime(call))
    tasks.push(this.#operate(period.keys, period.renames))
    if (period.hasJob) tasks.push(sometime(() => this.#runJobs()))
    const hasFault = rng.chance(0.2)
    if (hasFault) tasks.push(sometime(() => this.#injectFault()))
    if (rng.chance(0.15)) tasks.push(sometime(() => this.#crashCaller()))
    await Promise.all(tasks)
    await this.#cluster.waitUntilReady()
    const isWorking = () => scheduler.nowMs <= workEndMs || this.#callers.some(({ inFlight }) => inFlight > 0)
    do await scheduler.sleep(20)
    while (isWorking())
    if (this.#callers.some(({ hasFailed }) => hasFailed)) await this.#waitForRetries(hasFault)
    for (const caller of this.#callers) caller.forgetFailures()
    for (const charge of ledger.charges.slice(firstCharge)) charge.endMs = Math.min(charge.endMs, dateMs())
  }

  /** A skip does not move the clients' clocks, so a retry after it would outlive the cluster's record of its request. */
  async #waitForRetries(hasFault: boolean): Promise<void> {
    const { scheduler, invariants } = this.#cluster
    const untilMs = scheduler.nowMs + RECOVERY_MS
    const isIdle = (): boolean => this.#callers.every((caller) => caller.isIdle)
    await scheduler.sleep(hasFault ? RECOVERY_MS : BUSY_MS)
    while (!isIdle() && scheduler.nowMs < untilMs) await scheduler.sleep(20)
    invariants.check(isIdle(), `a client is still retrying after ${RECOVERY_MS} ms with a healthy cluster`)
  }

  async #operate(keys: readonly string[], renames: boolean): Promise<void> {
    const [rng, operator] = [this.#rng, this.#operator]
    const pause = () => this.#cluster.scheduler.sleep(rng.between(0, BUSY_MS / 2))
    for (let changes = 0; changes < 3; changes++) {
      await pause()
      const deploy: Deploy = rng.pick(ORDINARY_DEPLOYS)
      if (rng.chance(operator.isBroken ? 0.5 : 0.12)) await operator.deploy(deploy)
      else await operator.change(rng.pick(CUSTOMER_CHANGES), rng.pick(keys))
    }
    const { calendar, dateMs } = this.#business
    // On the 1st, the month that ends and the one that starts can have the same calendar window.
    if (dayOfMonth(calendar.dayAt(dateMs() + BUSY_MS)) === 1) {
      await pause()
      await operator.change('subscription', keys[0]!)
    }
    if (!renames) return
    if (operator.isBroken) await operator.deploy('revert')
    await operator.deploy('rename')
  }

  async #injectFault(): Promise<void> {
    const [rng, cluster] = [this.#rng, this.#cluster]
    const { members, leader, scheduler, engineName } = cluster
    const open = [...this.#business.reserved]
    const lasting = () => scheduler.sleep(rng.between(100, FAULT_MS_MAX))
    if (rng.chance(0.1)) {
      cluster.count('all members killed')
      for (const member of members) member.crash('killed')
      await lasting()
      for (const member of members) member.start()
    } else {
      const { heal } = this.#faults.begin(rng.chance(0.4) ? 'leader killed' : rng.pick(MEMBER_FAULTS[engineName]))
      cluster.links.replyLossRate = rng.pick([0, 0.2])
      await lasting()
      cluster.links.replyLossRate = 0
      heal()
    }
    await cluster.waitUntilReady()
    if (cluster.leader === leader) return
    cluster.count('failover')
    if (open.length > 0) cluster.count('reserved across: failover')
  }

  #startCaller(): Caller {
    return new Caller(this.#business, `caller-${++this.#processes}`, this.#rng.fork())
  }

  /** Prefers a process that has a request in flight. */
  #crashCaller(): void {
    const busy = this.#callers.findIndex(({ inFlight }) => inFlight > 0)
    const at = busy >= 0 ? busy : this.#rng.int(CALLERS)
    this.#callers[at]!.crash()
    this.#callers[at] = this.#startCaller()
    this.#cluster.count('caller crashed')
  }

  async #runJobs(): Promise<void> {
    const { dateMs, quota: current } = this.#business
    const jobs = [this.#job, ...this.#buggyJobs.map(({ job }) => job)]
    for (const quota of this.#billed.add(current)) {
      const results = await Promise.allSettled(jobs.map((job) => job.run(this.#jobClient, quota, dateMs())))
      const [result] = results
      if (result?.status !== 'rejected') continue
      const code = result.reason instanceof LeaseholdError ? result.reason.code : null
      if (code !== 'QUOTA_NOT_FOUND' || quota === current) throw result.reason
      this.#billed.delete(quota)
      this.#cluster.count('old name expired')
    }
  }

  async #skipTo(dateMs: number): Promise<void> {
    const { scheduler } = this.#cluster
    await this.#cluster.skipTo(dateMs, this.#offsetMs === 0 ? 0 : dateMs - this.#business.dateMs())
    this.#offsetMs = dateMs - scheduler.nowMs
    await this.#operator.restart()
  }

  #audit(): void {
    const { ledger, calendar } = this.#business
    const { mismatches, figures } = audit(ledger, calendar, this.#job.invoices)
    for (const [what, amount] of figures) this.#cluster.count(what, amount)
    this.#cluster.invariants.check(
      mismatches.length === 0,
      () => `the invoices differ from the ledger:\n${mismatches.join('\n')}`,
    )
    for (const { bug, job } of this.#buggyJobs)
      if (audit(ledger, calendar, job.invoices).mismatches.length > 0) this.#cluster.count(`caught a job that ${bug}`)
  }
}

export async function runQuarter(cluster: TakeCluster, rng: Prng): Promise<void> {
  await cluster.start()
  await new Quarter(cluster, rng).run()
}

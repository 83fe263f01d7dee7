/**
 * A seeded history of a paid API, in simulated time. Its operator makes every administrative call in its shortest form,
 * through the Node.js client, HTTP or `apply`, while customers take tokens, and the guide's job writes the invoices.
 *
 * Any call may be refused. One that succeeds changes the books only by what it says.
 */
import { deepStrictEqual, ok } from 'node:assert'
import { type Client, LeaseholdError } from '@leasehold/client'
import { rateLimitFetch } from '@leasehold/client/ratelimit'
import { createTestCluster, type TestCluster } from '@leasehold/client/testing'
import { seededDraw } from '../../support/random.js'
import { InvoiceJob } from '../simulation/quarter/invoice-job.js'
import { apply } from './apply.js'
import { Books } from './books.js'
import { LATENCY_MS, PROCESS_MS_MAX, possibleBills, runProcess } from './ending-process.js'
import { MemberHttp, type Method } from './member-http.js'
import { gains, type Months, readMonths } from './report.js'

const QUOTA = 'api'
/** A second limit, which admits one request of a key each day. */
const STRICT = 'strict'
const KEYS = ['acme', 'globex', 'initech']
const ZONES = ['UTC', 'Asia/Tokyo', 'America/St_Johns', 'Europe/Berlin']
const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS
/** Usage, plans and anchors are kept for longer than this. */
const KEPT_MS = 27 * DAY_MS
const STEPS = 120

/** No take is denied by these. */
const RATES = [{ tokens: 100_000_000, perMs: 1_000 }]
const MONTHLY = { allowances: [{ tokens: 1_000_000, per: 'month' }] } as const
/** A set that omits a rate of the quota or of a plan is refused. */
const ONLY_MONTHLY = { bandwidths: [], ...MONTHLY }
const FULL_SPEC = { perKey: true, ...ONLY_MONTHLY, plans: { pro: ONLY_MONTHLY, team: ONLY_MONTHLY } }

const IN_FILE = { rate: '100000000/s', allowance: '1000000/month' }

/** What the log must show at least once, besides every step. */
export const OUTCOMES = ['USAGE_DROPPED', 'BILLING_LOST', 'billed in an ended month', 'refused for a dropped month']

const REFUSALS = ['QUOTA_CONFLICT', 'INVALID_ARGUMENT', 'QUOTA_NOT_FOUND', 'QUOTA_EXCEEDED']

type Step = (key: string) => Promise<unknown>

/** A settle or a charge that comes at any time after its date. */
interface LateSettle {
  readonly key: string
  readonly atMs: number
  /** Undefined if the cluster chooses it. */
  readonly plan?: string | null
  /** What it adds to the bill. */
  readonly tokens: number
  readonly send: () => Promise<unknown>
}

export class Business {
  /** Each step so far, with its refusal if it had one. */
  readonly log: string[] = []
  readonly #draw: () => number
  readonly #cluster: TestCluster
  readonly #client: Client
  readonly #http: MemberHttp
  #books = new Books()
  #job = new InvoiceJob()
  /** The date of the quota's delete, while there is no quota. */
  #deletedMs: number | null = Number.NEGATIVE_INFINITY
  /** False from a call that says that usage is not counted, until one that sets an allowance. */
  #isCounting = false
  /** Each settles a reservation whose work is running. */
  #work: (() => Promise<void>)[] = []
  #forgotten: LateSettle[] = []
  readonly #network: { latencyMs: number }

  private constructor(seed: number, cluster: TestCluster, network: { latencyMs: number }) {
    this.#network = network
    this.#draw = seededDraw(seed)
    this.#cluster = cluster
    this.#client = cluster.client()
    this.#http = new MemberHttp(cluster)
  }

  static async create(seed: number): Promise<Business> {
    const [network, startAt] = [{ latencyMs: 0 }, Date.UTC(2031, seed % 12, 1 + (seed % 31), 12)]
    return new Business(seed, await createTestCluster({ seed, startAt, latencyMs: () => network.latencyMs }), network)
  }

  async run(): Promise<void> {
    await this.#until(this.#client.setQuota(STRICT, { perKey: true, bandwidths: ['1/day'] }))
    for (let count = 0; count < STEPS; count++) {
      if (this.#deletedMs !== null || !this.#isCounting) await this.#mayRecreate()
      const kind = this.#draw()
      await this.#step(kind < 0.45 ? this.#sales : kind < 0.9 ? this.#calls : this.#waits)
    }
    if (this.#draw() < 0.5) await this.#step({ delete: this.#calls.delete! })
    // A month that a change of the anchor or the time zone has lengthened ends within this time.
    for (let count = 0; count < 3; count++) await this.#wait(20 * DAY_MS)
    this.#books.audit(this.#job.invoices)
    deepStrictEqual(this.#books.unbilled(this.#job.invoices), [])
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#http.close()
    await this.#cluster.close()
  }

  get stepNames(): string[] {
    return Object.keys({ ...this.#sales, ...this.#calls, ...this.#waits })
  }

  readonly #sales: Readonly<Record<string, Step>> = {
    take: async (key) => {
      const [plan, cost] = [this.#namedPlan(), this.#cost()]
      const sell = this.#sale(key, plan)
      if ((await this.#until(this.#client.admit(QUOTA, key, cost, { plan }))).admitted) sell(cost)
    },
    reserve: async (key) => {
      const plan = this.#namedPlan()
      const sell = this.#sale(key, plan)
      const reservation = await this.#until(this.#client.quota(QUOTA).reserve(this.#cost(), { key, plan }))
      await this.#startWork(sell, (actual) => this.#until(reservation.settle(actual)))
    },
    'reserve over HTTP': async (key) => {
      const plan = this.#namedPlan()
      const sell = this.#sale(key, plan)
      const take = { key, plan, cost: this.#cost(), ...this.#pick([{}, { estimate: true }, { ttlMs: 60_000 }]) }
      const { receipt } = await this.#request('POST', '/take', take)
      await this.#startWork(sell, (actual) => this.#request('POST', '/settle', { receipt, actual }))
    },
    'settle over HTTP without the receipt': async (key) => {
      const sell = this.#sale(key, undefined)
      const { receipt } = await this.#request('POST', '/take', { key, cost: 40, estimate: true })
      await this.#request('POST', '/settle', { key, reserved: 40, actual: 7 }).catch(() =>
        this.#request('POST', '/settle', { receipt, actual: 7 }),
      )
      sell(7)
    },
    settle: async () => this.#work.shift()?.(),
    'forget a reservation': async (key) => {
      if (!this.#isCounting) return
      const [named, atMs, tokens] = [this.#namedPlan(), this.#nowMs, this.#cost()]
      const plan = this.#books.planOf(key, named, atMs)
      const reservation = await this.#until(this.#client.quota(QUOTA).reserve(this.#cost(), { key, plan: named }))
      this.#forgotten.push({ key, atMs, plan, tokens, send: () => this.#until(reservation.settle(tokens)) })
    },
    'forget the overrun of a take': async (key) => {
      if (!this.#isCounting) return
      const [named, atMs, cost, tokens] = [this.#namedPlan(), this.#nowMs, this.#cost(), this.#cost()]
      const [plan, sell] = [this.#books.planOf(key, named, atMs), this.#sale(key, named)]
      const { receipt } = await this.#request('POST', '/take', { key, plan: named, cost })
      sell(cost)
      const send = () => this.#request('POST', '/settle', { receipt, actual: cost + tokens })
      this.#forgotten.push({ key, atMs, plan, tokens, send })
    },
    'settle what was forgotten': async () => {
      for (const settle of this.#forgotten.splice(0)) {
        if (this.#draw() < 0.5) await this.#settleLate(settle)
        else this.#forgotten.push(settle)
      }
    },
    'charge for an earlier date': async (key) => {
      if (!this.#isCounting || this.#deletedMs !== null) return
      const [atMs, tokens] = [Math.floor(this.#nowMs - this.#draw() * 90 * DAY_MS), this.#cost()]
      const send = () => this.#request('POST', '/settle', { key, reserved: 0, actual: tokens, takenAtMs: atMs })
      await this.#settleLate({ key, atMs, tokens, send })
    },
    'end a process in an outage': async (key) => {
      if (!this.#isCounting || this.#deletedMs !== null) return
      await this.#avoidTurn(PROCESS_MS_MAX)
      const [sell, before] = [this.#sale(key, undefined), await this.#months(key)]
      await this.#http.close()
      this.#network.latencyMs = LATENCY_MS
      const ending = await runProcess(this.#cluster, this.#draw, QUOTA, key)
      this.#network.latencyMs = 0
      const billed = gains(before, await this.#months(key)).reduce((sum, { tokens }) => sum + tokens, 0)
      ok(possibleBills(ending).includes(billed), `${billed} tokens were billed for ${JSON.stringify(ending)}`)
      if (ending.lost.length > 0) this.log.push('BILLING_LOST')
      sell(billed)
    },
    'kill a holder': async (key) => {
      const machine = this.#cluster.machine()
      const quota = this.#cluster.client({ machine }).quota(QUOTA)
      await this.#until(quota.reserve(this.#cost(), { key })).finally(() => machine.kill())
    },
    request: (key) => this.#serve(key, () => this.#namedPlan()),
    'request without a key': () => this.#serve(null, () => undefined),
    'request whose plan lookup fails': (key) => this.#serve(key, () => 'pro', { planFails: true }),
    'request behind a second limit': (key) => this.#serve(key, () => undefined, { isStrict: true }),
  }

  readonly #calls: Readonly<Record<string, Step>> = {
    'set a rate': () => this.#set({ perKey: true, bandwidths: RATES }),
    'set a rate without perKey': async () => {
      if (this.#deletedMs === null && this.#isCounting) await this.#set({ bandwidths: RATES })
    },
    'set an allowance': async () => {
      await this.#set({ perKey: true, ...MONTHLY })
      this.#isCounting = true
    },
    'set a time zone': () => this.#set({ perKey: true, bandwidths: RATES, timeZone: this.#pick(ZONES) }),
    'set one plan': async () => {
      const plan = this.#pick(['pro', 'team'])
      // It may be meant to add that plan, so it does not say that it removes the others.
      const inUse = this.#deletedMs === null && this.#hasRecentSales ? [...this.#books.plans] : []
      await this.#set({ perKey: true, ...MONTHLY, plans: { [plan]: MONTHLY } })
      this.#books.plans = new Set([plan, ...inUse])
      this.#isCounting = true
    },
    'set no allowances': async () => {
      await this.#set({ perKey: true, bandwidths: RATES, allowances: [], plans: {} })
      this.#books.plans.clear()
      this.#isCounting = false
    },
    'apply a rate': () => this.#apply({ rate: IN_FILE.rate }),
    'apply an allowance': () => this.#apply(IN_FILE),
    'apply one plan': () => this.#apply({ ...IN_FILE, plans: { [this.#pick(['pro', 'team'])]: IN_FILE } }),
    'apply the plans': () => this.#apply({ ...IN_FILE, plans: this.#plansInFile }),
    'apply the plans and a time zone': () =>
      this.#apply({ ...IN_FILE, plans: this.#plansInFile, 'time-zone': this.#pick(ZONES) }),
    prune: async () => {
      await apply(this.#http, {}, { prune: [QUOTA] })
      this.#deletedMs ??= this.#nowMs
    },
    'update a rate': () => this.#update({ bandwidths: RATES }),
    'update the time zone': () => this.#update({ timeZone: this.#pick(ZONES) }),
    'update a plan to have a rate': async () => {
      const plan = this.#pick(['pro', 'team', 'new'])
      if (!this.#isCounting) return
      await this.#update({ plans: { [plan]: { bandwidths: RATES } } })
      this.#books.plans.add(plan)
    },
    'remove a plan': async () => {
      const plan = this.#pick(['pro', 'team'])
      await this.#update({ plans: { [plan]: null } })
      this.#books.plans.delete(plan)
    },
    delete: async () => {
      await this.#either(
        () => this.#client.deleteQuota(QUOTA),
        () => this.#request('DELETE', ''),
      )
      this.#deletedMs ??= this.#nowMs
    },
    erase: async () => {
      if (this.#draw() < 0.7) return
      await this.#until(this.#client.deleteQuota(QUOTA, { keepUsage: false }))
      this.#books.audit(this.#job.invoices)
      ;[this.#books, this.#job, this.#work, this.#forgotten] = [new Books(), new InvoiceJob(), [], []]
      this.#deletedMs = Number.NEGATIVE_INFINITY
    },
    'assign a plan': async (key) => {
      const plan = this.#plan()
      const isSame = plan !== null && plan === this.#books.assignedAt(key, this.#nowMs)
      await this.#until(this.#client.setKeyPlan(QUOTA, key, plan))
      if (!isSame) this.#books.assign(key, plan)
    },
    'assign a plan at renewal': async (key) => {
      const plan = this.#plan()
      const current = this.#books.assignedAt(key, this.#nowMs)
      const { pendingPlan } = await this.#until(this.#client.setKeyPlan(QUOTA, key, plan, { atRenewal: true }))
      this.#books.assign(key, current)
      if (plan !== current) this.#books.pending.set(key, { plan, atMs: pendingPlan!.atMs })
    },
    subscribe: async (key) => {
      const plan = this.#plan()
      await this.#until(this.#client.subscribe(QUOTA, key, { plan, idempotencyKey: `payment-${this.log.length}` }))
      this.#books.assign(key, plan)
    },
    anchor: (key) => this.#until(this.#client.setKeyAnchor(QUOTA, key, this.#pick([null, 1, 15, 28, 31]))),
    grant: (key) => this.#until(this.#client.grantTokens(QUOTA, key, this.#pick([500, -500]))),
    reset: (key) => this.#until(this.#client.resetKey(QUOTA, key)),
    pause: () => this.#until(this.#client.quota(QUOTA).pause(2_000)),
    block: (key) => this.#until(this.#client.quota(QUOTA).block(key, 2_000)),
    'lose power': async () => {
      await this.#http.close()
      await this.#cluster.restart()
    },
  }

  readonly #waits: Readonly<Record<string, Step>> = {
    'wait for days': () => this.#wait(Math.ceil(this.#draw() * 20 * DAY_MS)),
    'wait for the end of a month': async (key) => {
      const { usage } = await this.#until(this.#client.listUsage(QUOTA, { per: 'month', key }))
      const leftMs = (usage[0]?.endMs ?? 0) - this.#nowMs
      // The next steps then span the turn.
      if (leftMs > 5_000 && leftMs < KEPT_MS) await this.#wait(leftMs - 1_100)
    },
    'work for longer than the default ttl': async () => {
      await this.#skip(1.5 * HOUR_MS)
      await this.#finishWork()
    },
    'miss the invoice job for months': async () => {
      await this.#finishWork()
      // Otherwise a killed holder's estimate would expire together with its month, and count as dropped usage.
      await this.#skip(1.5 * HOUR_MS)
      await this.#skip(Math.ceil((30 + 50 * this.#draw()) * DAY_MS))
      await this.#invoice(true)
    },
  }

  get #nowMs(): number {
    return this.#cluster.member!.machine.wallMs()
  }

  get #hasRecentSales(): boolean {
    return this.#books.sales.some(({ atMs }) => this.#nowMs - atMs < KEPT_MS)
  }

  get #plansInFile(): object {
    return Object.fromEntries(['pro', 'team', ...this.#books.plans].map((plan) => [plan, IN_FILE]))
  }

  #months(key: string): Promise<Months> {
    return this.#until(readMonths(this.#client, QUOTA, key))
  }

  #pick<T>(values: readonly T[]): T {
    return values[Math.floor(this.#draw() * values.length)]!
  }
  #cost(): number {
    return 1 + Math.floor(this.#draw() * 100)
  }
  #plan(): string | null {
    return this.#pick([null, 'pro', 'pro', 'team'])
  }
  #namedPlan(): string | undefined {
    return this.#pick([undefined, undefined, 'pro', 'team'])
  }
  #until<T>(promise: Promise<T>): Promise<T> {
    return this.#cluster.until(promise)
  }

  async #step(steps: Readonly<Record<string, Step>>): Promise<void> {
    const [[name, step], key] = [this.#pick(Object.entries(steps)), this.#pick(KEYS)]
    await this.#avoidTurn(200)
    await this.#until(this.#client.getQuota(QUOTA))
    const at = this.log.push(`${new Date(this.#nowMs).toISOString()} ${key}: ${name}`) - 1
    try {
      await step(key)
    } catch (error) {
      if (!(error instanceof LeaseholdError && REFUSALS.includes(error.code))) throw error
      this.log[at] += ` (${error.code})`
    }
    await this.#cluster.advance(250)
    if (steps !== this.#sales && this.#isCounting && this.#deletedMs === null) await this.#checkSettings()
  }

  /** The books know a call's date only roughly, so none that takes `ms` is made across the turn of a month. */
  async #avoidTurn(ms: number): Promise<void> {
    if (this.#nowMs % (HOUR_MS / 2) > HOUR_MS / 2 - ms) await this.#cluster.advance(ms + 100)
  }

  async #checkSettings(): Promise<void> {
    const { timeZone = 'UTC' } = (await this.#until(this.#client.getQuota(QUOTA)))!
    deepStrictEqual(timeZone, this.#books.timeZone)
    for (const plan of [undefined, ...this.#books.plans]) {
      const { limits = [] } = await this.#until(this.#client.getKey(QUOTA, 'newcomer', { plan }))
      ok(
        limits.some(({ kind }) => kind === 'allowance'),
        `no allowance limits a key with the plan ${plan}`,
      )
    }
  }

  async #mayRecreate(): Promise<void> {
    if (this.#draw() < 0.3) return
    const name = this.#pick(['set a rate', 'set an allowance', 'apply a rate', 'apply an allowance', 'apply the plans'])
    if (this.#draw() < 0.5) return this.#step({ [name]: this.#calls[name]! })
    this.log.push('create with all settings')
    await this.#set(FULL_SPEC)
    this.#books.plans = new Set(Object.keys(FULL_SPEC.plans))
    this.#isCounting = true
  }

  async #either(client: () => Promise<unknown>, http: () => Promise<unknown>): Promise<void> {
    await (this.#draw() < 0.5 ? this.#until(client()) : http())
  }

  #request(method: Method, path: string, body?: object) {
    return this.#http.request(method, `/v1/quotas/${QUOTA}${path}`, body)
  }

  async #update(update: Parameters<Client['updateQuota']>[1]): Promise<void> {
    await this.#either(
      () => this.#client.updateQuota(QUOTA, update),
      () => this.#request('PATCH', '', update),
    )
    this.#books.timeZone = update.timeZone ?? this.#books.timeZone
  }

  async #set(spec: Parameters<Client['setQuota']>[1]): Promise<void> {
    await this.#either(
      () => this.#client.setQuota(QUOTA, spec),
      () => this.#request('PUT', '', spec),
    )
    await this.#noteCreation()
    this.#books.timeZone = spec.timeZone ?? this.#books.timeZone
  }

  /** A file says what the quota has, but not that it removes anything that bills. */
  async #apply(fields: { rate: string; allowance?: string; plans?: object; 'time-zone'?: string }): Promise<void> {
    const quotas = { [QUOTA]: { 'per-key': true, ...fields } }
    await apply(this.#http, quotas)
    deepStrictEqual(await apply(this.#http, quotas, { check: true }), { exitCode: 0, output: 'no changes\n' })
    await this.#noteCreation()
    const books = this.#books
    // A quota that counts nothing has no bill that its time zone or its plans could change.
    if (!this.#isCounting) [books.timeZone, books.plans] = ['UTC', new Set()]
    books.timeZone = fields['time-zone'] ?? books.timeZone
    books.plans = books.plans.union(new Set(Object.keys(fields.plans ?? {})))
    this.#isCounting ||= fields.allowance !== undefined
  }

  /** Call after a set, which may have created the quota again. */
  async #noteCreation(): Promise<void> {
    if (this.#deletedMs === null) return
    const books = this.#books
    const isKept = this.#nowMs - this.#deletedMs < KEPT_MS
    this.#deletedMs = null
    // Such a set does not say that it stops billing for the month that is running, or that it changes any setting.
    this.#isCounting &&= this.#hasRecentSales
    if (!this.#hasRecentSales) {
      const { timeZone = 'UTC', plans = {} } = (await this.#until(this.#client.getQuota(QUOTA)))!
      const paid = isKept ? KEYS.flatMap((key) => books.planOf(key, undefined, this.#nowMs) ?? []) : []
      ;[books.timeZone, books.plans] = [timeZone, new Set([...Object.keys(plans), ...paid])]
    }
    if (isKept) return
    const { assignments } = await this.#until(this.#client.listAssignments(QUOTA))
    for (const key of KEYS) if (!assignments.some((one) => one.key === key)) books.assign(key, null)
  }

  /** Call before a take. Returns the function that books its tokens once they are served. */
  #sale(key: string, named: string | undefined): (tokens: number) => void {
    const [books, atMs, isCounting] = [this.#books, this.#nowMs, this.#isCounting]
    const plan = books.planOf(key, named, atMs)
    return (tokens) => void (isCounting && books.sales.push({ key, plan, tokens, atMs }))
  }

  async #startWork(sell: (tokens: number) => void, settle: (actual: number) => Promise<unknown>): Promise<void> {
    const actual = this.#pick([0, this.#cost(), this.#cost()])
    const finish = async (): Promise<void> => {
      // Booked first: the work was done, whether or not the settle is accepted.
      sell(actual)
      await settle(actual)
    }
    if (this.#isCounting) this.#work.push(finish)
    else await finish()
  }

  /** It must be billed in the month of its date, or else that month must be too old to be kept. */
  async #settleLate({ key, atMs, plan, tokens, send }: LateSettle): Promise<void> {
    const covers = ({ startMs, endMs }: { startMs: number; endMs: number }) => startMs <= atMs && atMs < endMs
    const before = await this.#months(key)
    const what = `a settle of ${tokens} tokens of ${key} for ${new Date(atMs).toISOString()}`
    this.log.push(what)
    const refusal = await send().then(
      () => null,
      (error: LeaseholdError) => error,
    )
    const lines = gains(before, await this.#months(key))
    if (refusal !== null) {
      ok(refusal.code === 'USAGE_DROPPED' || (refusal.code === 'QUOTA_NOT_FOUND' && this.#deletedMs !== null), refusal)
      ok(this.#nowMs - atMs > KEPT_MS && !before.some(covers), `${what} was refused, although its month is kept`)
      deepStrictEqual(lines, [])
      this.log.push('refused for a dropped month')
      return
    }
    const [line] = lines
    ok(line !== undefined && covers(line), `${what} succeeded, but its month does not bill it`)
    deepStrictEqual(lines, [{ ...line, tokens, ...(plan !== undefined && { plan }) }])
    const isNew = !before.some(covers)
    const invoices = this.#job.invoices.filter((one) => one.key === key)
    const overlaps = invoices.some(({ startMs, endMs }) => startMs < line.endMs && line.startMs < endMs)
    ok(!(isNew && overlaps), `${what} opened a month that was invoiced and dropped`)
    // The job does not return to the months that ended before its checkpoint.
    const checkpointMs = new Date(this.#job.checkpoints.get(`${QUOTA}.since`) ?? 0).getTime()
    if (line.endMs >= checkpointMs) this.#books.sales.push({ key, plan: line.plan, tokens, atMs })
    if (line.endMs > this.#nowMs) return
    this.log.push('billed in an ended month')
    // That month may be dropped soon, and the job is meant to run every day.
    await this.#wait(1_000)
  }

  async #finishWork(): Promise<void> {
    for (const finish of this.#work.splice(0)) await finish()
  }

  /** Sends a request through the middleware, and books it if it reaches the handler. */
  async #serve(key: string | null, planOf: () => string | undefined, { planFails = false, isStrict = false } = {}) {
    const [named, cost] = [planOf(), this.#cost()]
    const sell = this.#sale(key ?? 'nobody', named)
    const plan = () => (planFails ? Promise.reject(new Error('the database is down')) : named)
    const handler = (): Response => {
      sell(cost)
      return new Response('served')
    }
    const inner = isStrict ? rateLimitFetch(this.#client, STRICT, { key: () => key })(handler) : handler
    const serve = rateLimitFetch(this.#client, QUOTA, { key: () => key, plan, cost })(inner)
    if (this.#deletedMs === null) await this.#until(serve(new Request('http://api.test/')))
  }

  async #skip(ms: number): Promise<void> {
    await this.#http.close()
    await this.#cluster.advanceTo(this.#nowMs + ms)
  }

  async #wait(ms: number): Promise<void> {
    await this.#finishWork()
    await this.#skip(ms)
    await this.#invoice(false)
  }

  /** A late job may fail, but only if it has lost a sale. It is then restarted as the guide says. */
  async #invoice(isLate: boolean): Promise<void> {
    const [books, job] = [this.#books, this.#job]
    try {
      await this.#until(job.run(this.#client, QUOTA, this.#nowMs))
    } catch (error) {
      if (!(error instanceof LeaseholdError)) throw error
      if (error.code === 'QUOTA_NOT_FOUND' && this.#deletedMs !== null) return
      // No month is counted or kept.
      if (error.code === 'INVALID_ARGUMENT' && !this.#isCounting) return
      ok(isLate && error.code === 'USAGE_DROPPED', error)
      this.log.push(error.code)
      const since = error.completeSince!
      job.checkpoints.set(`${QUOTA}.since`, since.toISOString())
      await this.#invoice(false)
      const lost = books.unbilled(job.invoices).filter(({ atMs }) => atMs < since.getTime())
      ok(lost.length > 0, 'the report failed, but lacks no sale')
      books.sales = books.sales.filter((sale) => !lost.includes(sale))
    }
  }
}

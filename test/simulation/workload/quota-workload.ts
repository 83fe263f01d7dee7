/**
 * The quota workload. Some clients send every take to a member. Others draw (prefetch) tokens and spend them locally,
 * up to the last moment their own clock allows. Each admission is recorded in true time, even if the reply is lost, and
 * the quota's bound is checked over every interval. Quotas are also paused, and a key is blocked.
 */
import { validityMs } from '@leasehold/client/internals'
import type { Bandwidth, TakeMode } from '@leasehold/protocol'
import { DRAW_STOCK, DRAWN, ERRORS, LIMITS, OK, OP, QUOTA_DEFAULTS, TAKE, TAKEN } from '@leasehold/protocol'
import { Admissions } from '#bench/measure/admissions.js'
import { SuspensionChecker, type SuspensionCheckerDeps } from '../checkers/suspensions.js'
import { RATE_ERROR } from '../env/clocks.js'
import type { Connection } from '../env/connection.js'
import type { Prng } from '../env/prng.js'
import type { Client } from './client.js'

export interface QuotaWorkloadDeps extends SuspensionCheckerDeps {
  readonly finishing: boolean
  /** Opens a new connection to a serving member. Returns null if there is none. */
  openConnection(number: number): Connection | null
}

interface QuotaPlan {
  readonly name: string
  readonly parent: string | null
  /** The initial bandwidth and the one it alternates with. Both have the same perMs. */
  readonly variants: readonly [Bandwidth, Bandwidth]
}

const SECOND_MS = 1_000
const DRAWERS = 2
const TAKERS = 2
const SPENT_AT_ONCE_MAX = 4
/** Maximum time that other clients pause while one hoards drawn tokens. */
const HOARD_MS_MAX = 8_000
/** Longer than any allotment. */
const SUSPEND_MS_MAX = 7_000
const TAKES_AFTER_HOARD = 3
const KEYED_NAME = 'quota/keys'
const KEYED: Bandwidth = { tokens: 20, perMs: SECOND_MS, burst: 20 }

/** Returns small quotas, so that every token matters, under a parent that is tighter than its children combined. */
function createPlans(rng: Prng): readonly QuotaPlan[] {
  const bandwidth = (tokens: number, burst: number): Bandwidth => ({ tokens, perMs: SECOND_MS, burst })
  const burst = 4 + rng.int(30)
  return [
    { name: 'quota/all', parent: null, variants: [bandwidth(12, 24), bandwidth(12, 24)] },
    { name: 'quota/a', parent: 'quota/all', variants: [bandwidth(10, burst), bandwidth(3, Math.ceil(burst / 3))] },
    { name: 'quota/b', parent: 'quota/all', variants: [bandwidth(8, 16), bandwidth(8, 2)] },
  ]
}

/** Returns a bound that covers both bandwidths, whenever the quota switches between them. */
function boundOf([one, other]: QuotaPlan['variants']): Bandwidth {
  return { ...one, tokens: Math.max(one.tokens, other.tokens), burst: Math.max(one.burst, other.burst) }
}

export class QuotaWorkload {
  readonly #sim: QuotaWorkloadDeps
  readonly #rng: Prng
  readonly #plans: readonly QuotaPlan[]
  readonly #admissions = new Map<string, Admissions>()
  readonly #suspensions: SuspensionChecker
  #keyedWasPaused = false
  #ids = 0
  #hoarding = false
  admitted = 0
  admittedByKey = 0

  constructor(sim: QuotaWorkloadDeps, rng: Prng) {
    this.#sim = sim
    this.#rng = rng
    this.#suspensions = new SuspensionChecker(sim)
    this.#plans = createPlans(rng)
    for (const { name, variants } of this.#plans)
      this.#admissions.set(name, new Admissions([boundOf(variants)], 0, 1 + RATE_ERROR))
  }

  /** Starts the workload, which runs until the simulation finishes. The first client manages the quotas. */
  begin(clients: readonly Client[]): void {
    void this.#manage(clients[0]!)
    for (let i = 0; i < TAKERS; i++) void this.#takeLoop(clients.length + i, this.#rng.fork())
    for (let i = 0; i < DRAWERS; i++) void this.#drawLoop(clients.length + TAKERS + i, this.#rng.fork())
    void this.#hoard(clients.length + TAKERS + DRAWERS, this.#rng.fork())
    void this.#takeByKeyLoop(clients.length + TAKERS + DRAWERS + 1, this.#rng.fork())
    void this.#suspendLoop(clients[1]!, this.#rng.fork())
  }

  /** Creates the quotas and changes them periodically. */
  async #manage(client: Client): Promise<void> {
    const { scheduler } = this.#sim
    const set = async ({ name, parent, variants }: QuotaPlan, variant: 0 | 1) => {
      const spec = { ...QUOTA_DEFAULTS, bandwidths: [variants[variant]], parent }
      const make = () => ({ op: OP.quotaSet, principal: client.name, name, spec, request: null })
      await client.call(make)
    }
    for (const plan of this.#plans) await set(plan, 0)
    const spec = { ...QUOTA_DEFAULTS, bandwidths: [KEYED], perKey: true }
    await client.call(() => ({ op: OP.quotaSet, principal: client.name, name: KEYED_NAME, spec, request: null }))
    while (!this.#sim.finishing) {
      await scheduler.sleep(this.#rng.between(500, 12_000))
      // The final comparison may have started during the sleep.
      if (this.#sim.finishing) return
      await set(this.#rng.pick(this.#plans), this.#rng.chance(0.5) ? 0 : 1)
    }
  }

  /** Pauses a quota or blocks the heavy key. Sometimes follows up with a shorter one, or ends it early. */
  async #suspendLoop(client: Client, rng: Prng): Promise<void> {
    const { scheduler } = this.#sim
    const suspend = async (name: string, key: string, durationMs: number) => {
      if (this.#sim.finishing) return
      const acknowledged = this.#suspensions.begin(name, key, durationMs)
      const common = { principal: client.name, name, durationMs, request: null }
      const reply = await client.call(() =>
        key === '' ? { op: OP.quotaPause, ...common } : { op: OP.keyBlock, ...common, key },
      )
      if (reply?.code === OK) acknowledged()
    }
    while (!this.#sim.finishing) {
      await scheduler.sleep(rng.between(2_000, 10_000))
      const name = rng.chance(0.3) ? KEYED_NAME : rng.pick(this.#plans).name
      const key = name === KEYED_NAME && rng.chance(0.7) ? 'heavy' : ''
      if (name === KEYED_NAME && key === '') this.#keyedWasPaused = true
      await suspend(name, key, 1_500 + rng.int(SUSPEND_MS_MAX - 1_500))
      await scheduler.sleep(rng.between(0, 2_000))
      if (rng.chance(0.5)) await suspend(name, key, rng.pick([0, 1, 300, 2_000]))
    }
  }

  #admit(quota: string, tokens: number, connection: Connection, byClient: boolean): void {
    const { scheduler, invariants } = this.#sim
    this.admitted += tokens
    for (let name: string | null = quota; name !== null; name = this.#parentOf(name)) {
      this.#suspensions.check(name, null, connection, byClient)
      const over = this.#admissions.get(name)!.admit(tokens, scheduler.nowMs)
      invariants.check(
        over === null,
        () => `${name} has admitted ${over!.tokens} tokens too many in a window that ends now`,
      )
    }
  }

  #parentOf(quota: string): string | null {
    return this.#plans.find(({ name }) => name === quota)!.parent
  }

  /** Sends takes to a random member at random intervals. */
  async #takeLoop(number: number, rng: Prng): Promise<void> {
    const { scheduler } = this.#sim
    let connection: Connection | null = null
    while (!this.#sim.finishing) {
      await scheduler.sleep(rng.between(2, 300))
      if (connection === null || !connection.open || rng.chance(0.02)) {
        connection?.close()
        connection = this.#sim.openConnection(number)
      }
      if (!this.#hoarding) this.#take(connection, rng.pick(this.#plans).name, 1 + rng.int(3), TAKE.all)
    }
  }

  #take(connection: Connection | null, quota: string, cost: number, mode: TakeMode): void {
    const request = { mode, items: [{ quota, cost, key: null }] }
    const id = ++this.#ids
    connection?.sendQuotaRequest(
      id,
      (quotaService, to, nowMs) => quotaService.take(request, to, id, 1, nowMs + 1_000),
      // The tokens count as admitted even if the reply is lost.
      (code, fields) => {
        if (code === OK) this.#admit(quota, TAKEN.decode(fields).taken, connection, false)
      },
    )
  }

  /**
   * Provokes the largest possible burst. One client draws all it can and holds it to the last moment, while the others
   * pause and the bucket refills. Then the drawn tokens and the bucket are spent at once.
   */
  async #hoard(number: number, rng: Prng): Promise<void> {
    const { scheduler } = this.#sim
    while (!this.#sim.finishing) {
      await scheduler.sleep(rng.between(2_000, 10_000))
      if (this.#sim.finishing) return
      const { name: quota, variants } = rng.pick(this.#plans)
      const rate = rng.between(1 - RATE_ERROR, 1 + RATE_ERROR)
      this.#hoarding = true
      await scheduler.sleep(rng.between(100, 1_500))
      const hoarded = new Allotment(0)
      const [connection, sentMs, requestId] = [this.#sim.openConnection(number), scheduler.nowMs, ++this.#ids]
      const request = { quota, wanted: variants[0].burst, least: 1, allotmentId: 0, spent: 0, returned: 0 }
      if (connection !== null) connection.onPaused = () => hoarded.returnAll()
      connection?.sendQuotaRequest(
        requestId,
        (quotaService, to, nowMs) => quotaService.draw(request, to, to, requestId, 1, nowMs + 1_000),
        () => {},
        (code, fields) => {
          const { granted, validMs } = DRAWN.decode(fields)
          if (code === OK) hoarded.extend(granted, sentMs + validityMs(validMs, LIMITS.driftMin) / rate)
        },
      )
      const endMs = scheduler.nowMs + rng.between(HOARD_MS_MAX / 4, HOARD_MS_MAX)
      while (scheduler.nowMs < endMs && !this.#sim.finishing) {
        await scheduler.sleep(20)
        // Spend as late as possible, but before closing the connection drops the allotment.
        if (hoarded.granted > 0 && hoarded.endMs - scheduler.nowMs < 21) break
      }
      if (hoarded.granted > 0) await scheduler.sleep(Math.max(0, Math.min(20, hoarded.endMs - scheduler.nowMs - 0.01)))
      const tokens = hoarded.take(Number.POSITIVE_INFINITY, scheduler.nowMs)
      if (tokens > 0) this.#admit(quota, tokens, connection!, true)
      this.#hoarding = false
      for (let i = 0; i < TAKES_AFTER_HOARD; i++) {
        const other = this.#sim.openConnection(number)
        this.#take(other, quota, variants[0].burst, TAKE.upTo)
        await scheduler.sleep(rng.between(1, 40))
        other?.close()
      }
      connection?.close()
    }
  }

  /** Takes constantly for one key, and so rarely for other keys that those must never be denied. */
  async #takeByKeyLoop(number: number, rng: Prng): Promise<void> {
    const { scheduler, invariants } = this.#sim
    let connection: Connection | null = null
    for (let turn = 0; !this.#sim.finishing; turn++) {
      await scheduler.sleep(rng.between(5, 200))
      if (connection === null || !connection.open || rng.chance(0.05)) {
        connection?.close()
        connection = this.#sim.openConnection(number)
      }
      // Each light key takes at most half a burst in the whole run.
      const light = rng.chance(0.3)
      const key = light ? `light-${Math.floor(turn / (KEYED.burst / 2))}` : 'heavy'
      const request = { mode: TAKE.all, items: [{ quota: KEYED_NAME, cost: 1, key }] }
      const [id, via] = [++this.#ids, connection]
      connection?.sendQuotaRequest(
        id,
        (quotaService, to, nowMs) => quotaService.take(request, to, id, 1, nowMs + 1_000),
        (code) => {
          if (code === OK) this.admittedByKey++
          if (code === OK) this.#suspensions.check(KEYED_NAME, key, via!, false)
          const denied = code === ERRORS.QUOTA_EXCEEDED.wire && !this.#keyedWasPaused
          invariants.check(!light || !denied, () => `${key} was denied although it requested at most half a burst`)
        },
      )
    }
  }

  /** Draws tokens from one quota and spends them locally. */
  async #drawLoop(number: number, rng: Prng): Promise<void> {
    const { scheduler } = this.#sim
    const rate = rng.between(1 - RATE_ERROR, 1 + RATE_ERROR)
    const { name: quota } = rng.pick(this.#plans)
    let connection: Connection | null = null
    let allotment = new Allotment(0)
    const held = new Set<Allotment>()
    const returnAll = () => {
      for (const one of held) one.returnAll()
      held.clear()
    }
    while (!this.#sim.finishing) {
      // Only a push can stop a client that is silent while it holds tokens.
      await scheduler.sleep(rng.chance(0.02) ? rng.between(1_000, 5_000) : rng.between(5, 250))
      if (connection === null || !connection.open || rng.chance(0.01)) {
        connection?.close()
        connection = this.#sim.openConnection(number)
        allotment = new Allotment(0)
      }
      if (connection === null) continue
      const via = connection
      via.onPaused = returnAll
      const { number: id, spent, returned } = allotment.maybeReturn(rng)
      const wanted = this.#hoarding ? 0 : rng.int(12)
      const kind = rng.pick([{}, {}, { waitMs: 2_000 }, { waitMs: 0 }, { waitMs: DRAW_STOCK }])
      const request = { quota, wanted, least: rng.chance(0.3) ? wanted : 0, allotmentId: id, spent, returned, ...kind }
      const sentMs = scheduler.nowMs
      const requestId = ++this.#ids
      connection.sendQuotaRequest(
        requestId,
        (quotaService, to, nowMs) => quotaService.draw(request, to, to, requestId, 1, nowMs + 1_000),
        () => {},
        (code, fields) => {
          if (code !== OK) return
          const { allotmentId, granted, validMs, pausedMs } = DRAWN.decode(fields)
          if (allotmentId !== allotment.number) allotment = new Allotment(allotmentId)
          allotment.extend(granted, sentMs + validityMs(validMs, LIMITS.driftMin) / rate)
          held.add(allotment)
          if (pausedMs === undefined) this.#spend(quota, allotment, via, rng)
          else returnAll()
        },
      )
    }
  }

  /** Spends some tokens now, some later, and the rest just before they expire. */
  #spend(quota: string, allotment: Allotment, connection: Connection, rng: Prng): void {
    const { scheduler } = this.#sim
    const spend = (most: number): void => {
      const tokens = allotment.take(most, scheduler.nowMs)
      if (tokens > 0) this.#admit(quota, tokens, connection, true)
    }
    if (rng.chance(0.5)) spend(rng.int(SPENT_AT_ONCE_MAX))
    scheduler.after(rng.between(0, 1_000), () => spend(rng.int(SPENT_AT_ONCE_MAX)))
    if (rng.chance(0.4)) scheduler.at(allotment.endMs - 0.01, () => spend(Number.POSITIVE_INFINITY))
  }
}

/** A client's record of the tokens it drew. Each token is spent or returned at most once. */
class Allotment {
  readonly number: number
  granted = 0
  spent = 0
  returned = 0
  /** The true time at which the allotment expires on the client's clock. */
  endMs = 0

  constructor(number: number) {
    this.number = number
  }

  extend(granted: number, endMs: number): void {
    this.granted = Math.max(this.granted, granted)
    this.endMs = Math.max(this.endMs, endMs)
  }

  take(most: number, nowMs: number): number {
    if (nowMs >= this.endMs) return 0
    const tokens = Math.min(most, this.granted - this.spent - this.returned)
    this.spent += tokens
    return tokens
  }

  returnAll(): void {
    this.returned = this.granted - this.spent
  }

  /** Sometimes marks unused tokens as returned, ahead of the next usage report. */
  maybeReturn(rng: Prng): Allotment {
    const left = this.granted - this.spent - this.returned
    if (left > 0 && rng.chance(0.2)) this.returned += 1 + rng.int(left)
    return this
  }
}

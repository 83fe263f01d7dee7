/**
 * One process of the application. It takes and reserves tokens through the shipped client, and writes the ledger.
 *
 * | call | if it fails | if the process crashes first |
 * |---|---|---|
 * | `admit` | Nothing is billed, because the client refunds it | Its cost or nothing |
 * | `reserve` | Nothing is billed | Nothing, because the estimate is never settled |
 * | `settle` | The actual cost, because the client retries it | The actual cost or nothing |
 */
import { type Client, LeaseholdError } from '@leasehold/client'
import type { ClientMachine } from '../env/client-machine.js'
import type { Prng } from '../env/prng.js'
import type { Business } from './business.js'
import { type Charge, CLOCK_ERROR_MS } from './ledger.js'

/** The shortest often ends a call whose request is in the log. */
const TIMEOUTS_MS = [8, 300, 10_000, 10_000, 10_000, 10_000]
const COST_MAX = 2_000

export class Caller {
  /** Requests whose promise is pending. */
  inFlight = 0
  readonly #business: Business
  readonly #rng: Prng
  readonly #machine: ClientMachine
  readonly #client: Client
  /** The tokens of each charge whose request is in flight, or that the client may be completing in the background. */
  readonly #unresolved = new Map<Charge, number>()
  readonly #reserved = new Set<Charge>()
  #hasFailed = false

  constructor(business: Business, name: string, rng: Prng) {
    const { cluster } = business
    const first = rng.int(cluster.members.length)
    this.#business = business
    this.#rng = rng
    this.#machine = cluster.createMachine(name)
    this.#client = this.#machine.createClient({ name }, [
      ...cluster.members.slice(first),
      ...cluster.members.slice(0, first),
    ])
  }

  /** Whether the client may still be refunding a take or retrying a settle. */
  get hasFailed(): boolean {
    return this.#hasFailed
  }

  /** Whether the client has no request left, not even one that waits for a retry in the background. */
  get isIdle(): boolean {
    return this.#client.stats().inFlight === 0
  }

  /** Call once the client has had a healthy cluster for long enough. */
  forgetFailures(): void {
    this.#hasFailed = false
    this.#unresolved.clear()
  }

  crash(): void {
    this.#machine.exit()
    for (const [charge, tokens] of this.#unresolved) Object.assign(charge, { tokens, isInDoubt: true })
    for (const charge of this.#reserved) {
      this.#business.reserved.delete(charge)
      this.#business.cluster.count('reservation lost in a crash')
    }
  }

  async admit(key: string, plan: string | undefined): Promise<void> {
    const { ledger, quota, dateMs, cluster } = this.#business
    const cost = 1 + this.#rng.int(COST_MAX)
    const charge = ledger.begin({ quota, key }, plan ?? null, dateMs())
    const admission = await this.#send('take', charge, cost, (timeout) =>
      this.#client.admit(quota, key, cost, { plan, timeout }),
    )
    if (admission === null) return
    charge.endMs = dateMs()
    cluster.count(admission.admitted ? 'take admitted' : 'take denied')
    if (!admission.admitted) return
    const { takenAtMs = 0 } = admission
    Object.assign(charge, { tokens: cost, isAccepted: true, takenAtMs })
    const isPlausible = takenAtMs >= charge.startMs - CLOCK_ERROR_MS && takenAtMs <= charge.endMs + CLOCK_ERROR_MS
    cluster.invariants.check(isPlausible, () => `wrong date: ${JSON.stringify({ charge, admission })}`)
  }

  /** `work` resolves when the reservation is to be settled. */
  async reserve(key: string, plan: string | undefined, work: () => Promise<void>): Promise<void> {
    const { ledger, quota, dateMs, cluster, reserved, calendar } = this.#business
    const estimate = 1 + this.#rng.int(2 * COST_MAX)
    const actual = this.#rng.pick([0, estimate, ...Array.from({ length: 6 }, () => 1 + this.#rng.int(COST_MAX))])
    const charge = ledger.begin({ quota, key }, plan ?? null, dateMs())
    const reservation = await this.#send('reserve', charge, 0, (timeout) =>
      this.#client.quota(quota).reserve(estimate, { key, plan, timeout }),
    )
    if (reservation === null) return
    Object.assign(charge, { endMs: dateMs(), isAccepted: true })
    const renewalMs = calendar.nextRenewal(charge.startMs, ledger.anchor(charge).latest)
    for (const set of [reserved, this.#reserved]) set.add(charge)
    await work()
    // The process has crashed.
    if (!reserved.delete(charge)) return
    this.#reserved.delete(charge)
    if (dateMs() > renewalMs) cluster.count('reserved across: turn of the month')
    charge.tokens = actual
    if (await this.#send('settle', charge, actual, (timeout) => reservation.settle(actual, { timeout })))
      cluster.count('settled')
  }

  /** Resolves with null if the call fails. `tokens` are in doubt if the process crashes before that is resolved. */
  async #send<T>(
    what: string,
    charge: Charge,
    tokens: number,
    call: (timeoutMs: number) => Promise<T>,
  ): Promise<T | null> {
    this.inFlight++
    this.#unresolved.set(charge, tokens)
    try {
      const result = await call(this.#rng.pick(TIMEOUTS_MS))
      this.#unresolved.delete(charge)
      return result
    } catch (error) {
      if (!(error instanceof LeaseholdError)) throw error
      charge.failure = `${what} of ${tokens}: ${error.code}, executed: ${error.executed}`
      const isKnown = what !== 'settle' && error.executed === 'no'
      this.#business.cluster.count(isKnown ? `${what} rejected` : `${what} failed, with an unknown outcome`)
      if (isKnown) {
        charge.endMs = this.#business.dateMs()
        this.#unresolved.delete(charge)
      } else this.#hasFailed = true
      return null
    } finally {
      this.inFlight--
    }
  }
}

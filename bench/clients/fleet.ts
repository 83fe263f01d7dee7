/** A fleet of library clients with default settings that acquire and release leases. */
import { type Client, createClient, LeaseholdError } from '@leasehold/client'
import type { Callers } from '../load/disturbed-load.js'
import type { Done, Unit } from '../load/driver.js'
import { RoundRobin } from '../load/round-robin.js'
import { OUTCOMES } from '../raw/flood.js'

const TTL_MS = 5_000

export interface FleetOptions {
  /** How many clients share one client name, as those on one machine do. */
  readonly clientsPerName?: number
  /** Timeout of each request. Default: the library's. */
  readonly timeoutMs?: number
  /** Sends the cycles that start in one event-loop iteration through one client, so that they share frames. */
  readonly shareFrames?: boolean
}

const [SERVED, REJECTED, LATE, FAILED] = (['served', 'rejected', 'late', 'failed'] as const).map((outcome) =>
  OUTCOMES.indexOf(outcome),
) as [number, number, number, number]
const OUTCOME_BY_CODE: Readonly<Record<string, number>> = {
  OVERLOADED: REJECTED,
  LIMIT_REACHED: REJECTED,
  NO_QUORUM: REJECTED,
  UNREACHABLE: LATE,
  OUTCOME_UNKNOWN: LATE,
}

export class Fleet implements Callers {
  readonly #clients: readonly Client[]
  readonly #prefix: string
  readonly #roundRobin: RoundRobin | null
  #next = 0

  private constructor(clients: readonly Client[], prefix: string, shareFrames: boolean) {
    this.#roundRobin = shareFrames ? new RoundRobin(clients.length) : null
    this.#clients = clients
    this.#prefix = prefix
  }

  /** Resolves once all clients are connected. */
  static async open(
    urls: readonly string[],
    count: number,
    name: string,
    { clientsPerName = 10, timeoutMs, shareFrames = false }: FleetOptions = {},
  ): Promise<Fleet> {
    const options = { endpoints: urls, ...(timeoutMs !== undefined && { timeout: timeoutMs }) }
    const clients = Array.from({ length: count }, (_, i) =>
      createClient({ ...options, name: `bench-${name}-${Math.floor(i / clientsPerName)}` }),
    )
    await Promise.all(clients.map((client) => client.ready()))
    return new Fleet(clients, `bench/${name}/`, shareFrames)
  }

  get counts(): Callers['counts'] {
    const all = this.#clients.map((client) => client.stats())
    const sum = (field: 'requests' | 'attempts') => all.reduce((total, stats) => total + stats[field], 0)
    return { requests: sum('requests'), attempts: sum('attempts') }
  }

  readonly cycle: Unit = (_user: number, done: Done) => {
    const number = this.#next++
    const client = this.#clients[this.#roundRobin?.next() ?? number % this.#clients.length]!
    void this.#cycle(client, this.#prefix + number).then((outcome) => done(outcome === SERVED, outcome))
  }

  async #cycle(client: Client, name: string): Promise<number> {
    try {
      const lease = await client.acquire(name, { ttl: TTL_MS })
      await lease.release()
      return SERVED
    } catch (error) {
      return (error instanceof LeaseholdError ? OUTCOME_BY_CODE[error.code] : undefined) ?? FAILED
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()))
  }
}

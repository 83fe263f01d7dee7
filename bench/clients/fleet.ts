/** A fleet of library clients with default settings that acquire and release leases. */
import { type Client, createClient, LeaseholdError } from '@leasehold/client'
import type { Callers } from '../load/disturbed-load.js'
import type { Done, Unit } from '../load/driver.js'
import { Turns } from '../load/round-robin.js'
import { ENDS } from '../raw/flood.js'

const TTL_MS = 5_000

export interface FleetOptions {
  /** How many clients share one client name, as those on one machine do. */
  readonly perName?: number
  /** Timeout of each request. Default: the library's. */
  readonly timeoutMs?: number
  /** Sends the cycles that start in one event-loop iteration through one client, so that they share frames. */
  readonly together?: boolean
}

const [SERVED, REJECTED, LATE, FAILED] = (['served', 'rejected', 'late', 'failed'] as const).map((end) =>
  ENDS.indexOf(end),
) as [number, number, number, number]
const ENDS_OF: Readonly<Record<string, number>> = {
  OVERLOADED: REJECTED,
  LIMIT_REACHED: REJECTED,
  NO_QUORUM: REJECTED,
  UNREACHABLE: LATE,
  OUTCOME_UNKNOWN: LATE,
}

export class Fleet implements Callers {
  readonly #clients: readonly Client[]
  readonly #prefix: string
  readonly #roundRobin: Turns | null
  #next = 0

  private constructor(clients: readonly Client[], prefix: string, together: boolean) {
    this.#roundRobin = together ? new Turns(clients.length) : null
    this.#clients = clients
    this.#prefix = prefix
  }

  /** Resolves once all clients are connected. */
  static async open(
    urls: readonly string[],
    count: number,
    name: string,
    { perName = 10, timeoutMs, together = false }: FleetOptions = {},
  ): Promise<Fleet> {
    const options = { endpoints: urls, ...(timeoutMs !== undefined && { timeout: timeoutMs }) }
    const clients = Array.from({ length: count }, (_, i) =>
      createClient({ ...options, name: `bench-${name}-${Math.floor(i / perName)}` }),
    )
    await Promise.all(clients.map((client) => client.ready()))
    return new Fleet(clients, `bench/${name}/`, together)
  }

  get made(): Callers['made'] {
    const all = this.#clients.map((client) => client.stats())
    const sum = (of: 'requests' | 'attempts') => all.reduce((total, stats) => total + stats[of], 0)
    return { requests: sum('requests'), attempts: sum('attempts') }
  }

  readonly cycle: Unit = (_slot: number, done: Done) => {
    const number = this.#next++
    const client = this.#clients[this.#roundRobin?.next() ?? number % this.#clients.length]!
    void this.#cycle(client, this.#prefix + number).then((end) => done(end === SERVED, end))
  }

  async #cycle(client: Client, name: string): Promise<number> {
    try {
      const lease = await client.acquire(name, { ttl: TTL_MS })
      await lease.release()
      return SERVED
    } catch (error) {
      return (error instanceof LeaseholdError ? ENDS_OF[error.code] : undefined) ?? FAILED
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()))
  }
}

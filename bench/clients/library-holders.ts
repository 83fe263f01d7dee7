/** Library clients that hold and use leases during a fault, and count the leases they lose. */
import { type Client, createClient, type Lease, LeaseLostError } from '@leasehold/client'

const CLIENTS = 20
const TTL = '10s'
/** How often each lease is used. Using a lease renews it once half of its TTL has passed. */
const USED_EVERY_MS = 500

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

export class LibraryHolders {
  /** Leases that had ended when their holder tried to use them. */
  lost = 0
  readonly #clients: readonly Client[]
  #loops: readonly Promise<void>[] = []
  #closed = false

  private constructor(clients: readonly Client[]) {
    this.#clients = clients
  }

  /** Resolves once all leases are held. */
  static async start(urls: readonly string[], count: number): Promise<LibraryHolders> {
    const clients = Array.from({ length: Math.min(CLIENTS, count) }, (_, i) =>
      createClient({ endpoints: urls, name: `bench-keeper-${i}` }),
    )
    const holders = new LibraryHolders(clients)
    const take = async (i: number): Promise<[Client, Lease]> => {
      const client = clients[i % clients.length]!
      return [client, await client.acquire(`bench/keepers/${i}`, { ttl: TTL })]
    }
    const held = await Promise.all(Array.from({ length: count }, (_, i) => take(i)))
    holders.#loops = held.map(([client, lease]) => holders.#hold(client, lease))
    return holders
  }

  async #hold(client: Client, first: Lease): Promise<void> {
    let lease: Lease | null = first
    await sleep(Math.random() * USED_EVERY_MS)
    while (!this.#closed) {
      try {
        lease ??= await client.acquire(first.name, { ttl: TTL })
        await lease.ensure()
      } catch (error) {
        // Other errors are expected during a fault, and the lease may still be valid.
        if (error instanceof LeaseLostError) {
          this.lost++
          lease = null
        }
      }
      await sleep(USED_EVERY_MS)
    }
  }

  async close(): Promise<void> {
    this.#closed = true
    await Promise.all(this.#clients.map((client) => client.close()))
    await Promise.all(this.#loops)
  }
}

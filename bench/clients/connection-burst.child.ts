/**
 * Child process of `ConnectionBurst`: runs many library clients, each holding its own lease. They connect on command.
 * Later all their connections are cut at once, and each client reconnects and renews its lease. Exits with its parent.
 */
import { subscribe } from 'node:diagnostics_channel'
import type { ClientRequest } from 'node:http'
import type { Socket } from 'node:net'
import { setPriority } from 'node:os'
import tls from 'node:tls'
import { type Client, createClient, type Lease } from '@leasehold/client'

export interface BurstConfig {
  readonly urls: readonly string[]
  /** This process's client numbers, unique across all processes. Clients connect in this order. */
  readonly numbers: readonly number[]
  /** The TLS key exchange that the clients offer. Default: the system's configuration. */
  readonly curve?: string | undefined
}
/** `withinMs`: connect all clients, spread evenly over this time. `cut`: destroy all their connections. */
export type BurstTask = { readonly withinMs: number } | 'cut'

export interface BurstStats {
  /** For each client that succeeded: time from its scheduled start (or the cut) to its acquire (or renewal). */
  readonly latenciesMs: readonly number[]
  /** The errors of the clients that failed. */
  readonly errors: readonly string[]
  /** Number of connection attempts. */
  readonly dials: number
  /** How far behind schedule the last client started. */
  readonly lateMs: number
}

/** Longer than the scenario, so that no lease expires while its holder is idle. */
const TTL = '1h'
const REQUEST_TIMEOUT = '60s'

// Real clients run on other machines and take no CPU from the members.
setPriority(10)

const leases: Lease[] = []
const sockets = new Set<Socket>()
let dials = 0

// Every connection that this process opens belongs to one of its clients.
subscribe('http.client.request.start', (message) => {
  dials++
  const { socket } = (message as { request: ClientRequest }).request
  if (socket === null) throw new Error('an HTTP request started without a socket')
  sockets.add(socket)
  socket.once('close', () => sockets.delete(socket))
})

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Created before the burst: real clients would each have their own CPU for that. */
const clients: (readonly [name: string, client: Client])[] = []

async function prepare({ urls: endpoints, numbers, curve }: BurstConfig): Promise<void> {
  if (curve !== undefined) tls.DEFAULT_ECDH_CURVE = curve
  // Clients in one process share a TLS context if they name the same CA.
  const { NODE_EXTRA_CA_CERTS: ca } = process.env
  const options = { endpoints, ...(ca !== undefined && { tls: { ca } }) }
  // Warm up the JIT on both sides.
  for (let round = 0; round < numbers.length / 50; round++) {
    const warmUpClients = Array.from({ length: 10 }, (_, i) => createClient({ ...options, name: `early-${i}` }))
    await Promise.all(
      warmUpClients.map(async (client, i) => {
        const lease = await client.acquire(`bench/early/${process.pid}/${i}`)
        await lease.renew()
        await lease.release()
        await client.close()
      }),
    )
  }
  for (const number of numbers) {
    const name = `guest-${number}`
    clients.push([name, createClient({ ...options, name, timeout: REQUEST_TIMEOUT })])
  }
}

async function acquireLease([name, client]: (typeof clients)[number]): Promise<void> {
  const lease = await client.acquire(`bench/${name}`, { ttl: TTL })
  // A client stays connected while a lease's lost signal is in use.
  lease.lostSignal()
  leases.push(lease)
}

class StatsCollector {
  readonly #tookMs: number[] = []
  readonly #troubles: string[] = []
  readonly #dialsBefore = dials
  readonly #all: Promise<void>[] = []
  lateMs = 0

  add(startMs: number, served: Promise<void>): void {
    const onSuccess = () => void this.#tookMs.push(performance.now() - startMs)
    const onError = (error: Error) => void this.#troubles.push(`${error.name}: ${error.message}`)
    this.#all.push(served.then(onSuccess, onError))
  }

  async collect(): Promise<BurstStats> {
    await Promise.all(this.#all)
    const [latenciesMs, errors, lateMs] = [this.#tookMs, this.#troubles, this.lateMs]
    return { latenciesMs, errors, lateMs, dials: dials - this.#dialsBefore }
  }
}

async function connectAll(withinMs: number): Promise<BurstStats> {
  const stats = new StatsCollector()
  const startMs = performance.now()
  for (const [i, client] of clients.entries()) {
    const dueMs = startMs + (i * withinMs) / clients.length
    if (performance.now() < dueMs) await sleep(dueMs - performance.now())
    stats.lateMs = performance.now() - dueMs
    stats.add(dueMs, acquireLease(client))
  }
  return stats.collect()
}

function cut(): Promise<BurstStats> {
  const stats = new StatsCollector()
  for (const socket of sockets) socket.destroy()
  const cutMs = performance.now()
  for (const lease of leases) stats.add(cutMs, lease.renew())
  return stats.collect()
}

process.on('message', async (message: BurstConfig | BurstTask) => {
  if (message === 'cut') process.send!(await cut())
  else if ('withinMs' in message) process.send!(await connectAll(message.withinMs))
  else {
    await prepare(message)
    process.send!('ready')
  }
})
process.once('disconnect', () => process.exit(0))

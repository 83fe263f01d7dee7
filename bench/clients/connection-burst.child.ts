/**
 * A process full of clients of the library, each with a lease of its own that it wants to keep. They come when they are told. Later their connections
 * are cut, all at once: then each client comes back as the library does, and asks whether it still has its lease. The process ends with its parent.
 */
import { subscribe } from 'node:diagnostics_channel'
import type { ClientRequest } from 'node:http'
import type { Socket } from 'node:net'
import { setPriority } from 'node:os'
import tls from 'node:tls'
import { type Client, createClient, type Lease } from '@leasehold/client'

export interface GuestsAsked {
  readonly urls: readonly string[]
  /** Numbers of the clients, those of all processes together: they come in this order. */
  readonly numbers: readonly number[]
  /** The key exchange that they offer over TLS. Left out: as the system is set up. */
  readonly curve?: string | undefined
}
/** `withinMs`: all of them come, evenly over this time. */
export type GuestsTask = { readonly withinMs: number } | 'cut'

export interface GuestsTold {
  /** For each client that was served, from when it was to begin, or was cut, until it had its lease, or heard that it still has it. */
  readonly tookMs: readonly number[]
  /** What the others heard instead. */
  readonly troubles: readonly string[]
  /** Connections that were made. */
  readonly dials: number
  /** How late the last client began. */
  readonly lateMs: number
}

/** Longer than anybody waits here: no lease ends because its holder has nothing to do. */
const TTL = '1h'
/** So long a client tries. */
const PATIENCE = '60s'

// Elsewhere they would take no processor time from the members.
setPriority(10)

const leases: Lease[] = []
const sockets = new Set<Socket>()
/** Connections that were made. */
let dials = 0

// Whatever this process connects to is for its clients.
subscribe('http.client.request.start', (message) => {
  dials++
  const { socket } = (message as { request: ClientRequest }).request
  if (socket === null) throw new Error('a request began without its connection')
  sockets.add(socket)
  socket.once('close', () => sockets.delete(socket))
})

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** All are made before any of them comes: elsewhere each would have a processor of its own for that. */
const clients: (readonly [name: string, client: Client])[] = []

async function prepare({ urls: endpoints, numbers, curve }: GuestsAsked): Promise<void> {
  if (curve !== undefined) tls.DEFAULT_ECDH_CURVE = curve
  // Clients of a process that name the same authority share what they know of it.
  const { NODE_EXTRA_CA_CERTS: ca } = process.env
  const options = { endpoints, ...(ca !== undefined && { tls: { ca } }) }
  // Both sides have met before: their code is compiled.
  for (let round = 0; round < numbers.length / 50; round++) {
    const some = Array.from({ length: 10 }, (_, i) => createClient({ ...options, name: `early-${i}` }))
    await Promise.all(
      some.map(async (client, i) => {
        const lease = await client.acquire(`bench/early/${process.pid}/${i}`)
        await lease.renew()
        await lease.release()
        await client.close()
      }),
    )
  }
  for (const number of numbers) {
    const name = `guest-${number}`
    clients.push([name, createClient({ ...options, name, timeout: PATIENCE })])
  }
}

async function come([name, client]: (typeof clients)[number]): Promise<void> {
  const lease = await client.acquire(`bench/${name}`, { ttl: TTL })
  // Whoever wants to hear of its end at once stays connected.
  lease.lostSignal()
  leases.push(lease)
}

class Sights {
  readonly #tookMs: number[] = []
  readonly #troubles: string[] = []
  readonly #dialsBefore = dials
  readonly #all: Promise<void>[] = []
  lateMs = 0

  add(startMs: number, served: Promise<void>): void {
    const well = () => void this.#tookMs.push(performance.now() - startMs)
    const badly = (error: Error) => void this.#troubles.push(`${error.name}: ${error.message}`)
    this.#all.push(served.then(well, badly))
  }

  async told(): Promise<GuestsTold> {
    await Promise.all(this.#all)
    const [tookMs, troubles, lateMs] = [this.#tookMs, this.#troubles, this.lateMs]
    return { tookMs, troubles, lateMs, dials: dials - this.#dialsBefore }
  }
}

async function arrive(withinMs: number): Promise<GuestsTold> {
  const seen = new Sights()
  const startMs = performance.now()
  for (const [i, client] of clients.entries()) {
    const dueMs = startMs + (i * withinMs) / clients.length
    if (performance.now() < dueMs) await sleep(dueMs - performance.now())
    seen.lateMs = performance.now() - dueMs
    seen.add(dueMs, come(client))
  }
  return seen.told()
}

function cut(): Promise<GuestsTold> {
  const seen = new Sights()
  for (const socket of sockets) socket.destroy()
  const cutMs = performance.now()
  for (const lease of leases) seen.add(cutMs, lease.renew())
  return seen.told()
}

process.on('message', async (message: GuestsAsked | GuestsTask) => {
  if (message === 'cut') process.send!(await cut())
  else if ('withinMs' in message) process.send!(await arrive(message.withinMs))
  else {
    await prepare(message)
    process.send!('ready')
  }
})
process.once('disconnect', () => process.exit(0))

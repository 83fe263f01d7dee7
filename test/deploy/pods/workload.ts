/** Clients of the chart's Service that hold leases and write without a break, and the checks on what they saw. */
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, createClient, type Lease } from '@leasehold/client'
import type { Test } from 'tap'
import type { PodCluster } from './cluster.js'
import type { Release } from './release.js'

/** `TEST_PAUSE_MS_MAX` raises it, for a machine that is too busy to schedule the members. */
const PAUSE_MS_MAX = Number(process.env.TEST_PAUSE_MS_MAX ?? 1_000)
const WRITE_INTERVAL_MS = 100
/** Holders cannot renew during an outage, so they need a TTL that outlasts it. */
const TTL = { majority: '5s', outage: '60s' } as const

/** The `config` value that authorizes these clients. */
export const CONFIG = {
  roles: {
    app: {
      rules: [{ prefix: 'app/', verbs: ['lease:hold'] }],
      principals: ['jwt:system:serviceaccount:leasehold:app'],
    },
  },
}

export class Workload {
  readonly #cluster: PodCluster
  readonly #release: Release
  /** The highest token that any client has received. */
  #token = 0
  #leases = 0
  /** Held from the first step to the last, without renewal. */
  #first: Lease | null = null

  constructor(cluster: PodCluster, release: Release) {
    this.#cluster = cluster
    this.#release = release
  }

  /** Runs `action` under load. Unless it is an outage, writes must never pause for as long as `PAUSE_MS_MAX`. */
  async during(t: Test, kind: keyof typeof TTL, action: () => Promise<unknown>): Promise<void> {
    this.#first ??= await this.#connect().acquire('app/first', { ttl: '1h' })
    // The Service takes its endpoints in turn, so every member gets a client.
    const holders: { client: Client; lease: Lease }[] = []
    while (holders.length < this.#cluster.pods.size) {
      const client = this.#connect()
      holders.push({ client, lease: await client.acquire(`app/${this.#leases++}`, { ttl: TTL[kind] }) })
    }
    const delay = monitorEventLoopDelay()
    delay.enable()
    const done = new AbortController()
    const pauses = Promise.all(holders.map(({ client, lease }) => this.#write(client, lease, done.signal)))
    await Promise.all([action().finally(() => done.abort()), pauses])
    delay.disable()
    const pauseMs = Math.round(Math.max(...(await pauses)))
    const measured = `longest write pause: ${pauseMs} ms (longest stall of the test itself: ${Math.round(delay.max / 1e6)} ms)`
    if (kind === 'majority') t.ok(pauseMs < PAUSE_MS_MAX, measured)
    else t.comment(measured)
    const states = await Promise.all(
      [this.#first, ...holders.map(({ lease }) => lease)].map((lease) => lease.renew().then(() => lease.lost)),
    )
    t.same(new Set(states), new Set([null]), `no lease was lost, and tokens rose to ${this.#token}`)
    await Promise.all(holders.map(({ client }) => client.close()))
  }

  /** Resolves with the longest time that one write took. Rejects if a write fails, the lease is lost or a token falls. */
  async #write(client: Client, held: Lease, signal: AbortSignal): Promise<number> {
    let longestMs = 0
    const timed = async <T>(write: () => Promise<T>): Promise<T> => {
      const startMs = performance.now()
      const result = await write()
      longestMs = Math.max(longestMs, performance.now() - startMs)
      return result
    }
    // The last round starts after the action has ended.
    for (let last = false; !last; await sleep(WRITE_INTERVAL_MS)) {
      last = signal.aborted
      const before = this.#token
      const lease = await timed(() => client.acquire(`${held.name}/write`, { ttl: '60s' }))
      if (lease.token <= before) throw new Error(`token ${lease.token} was granted after token ${before}`)
      this.#token = Math.max(this.#token, lease.token)
      await timed(() => lease.release())
      await timed(() => held.ensure('3s'))
    }
    return longestMs
  }

  #connect(): Client {
    const { url, authority } = this.#release
    const credential = this.#cluster.api.token('app', 'leasehold')
    return createClient({ endpoints: [url], tls: { ca: authority.cert }, credential, timeout: '60s' })
  }
}

/** Measures handoff latency on one contended lease: the time from a release until the next waiter holds it. */
import { setMaxListeners } from 'node:events'
import { type Client, createClient } from '@leasehold/client'
import { BENCH } from '../limits.js'
import { Latency } from '../measure/latency.js'
import type { Scenario } from '../scenario.js'
import { singleServerTarget } from './notes.js'

const CLIENTS = 64
const NAME = 'bench/contend'
/** The load runs in slices, with baseline measurements between them, so that both see the same machine conditions. */
const SLICES = 4
/** Time for requests in flight to finish after the load is paused. */
const SETTLE_MS = 100

/** State shared by all contenders. They run in one process, so they share a clock. */
interface Contest {
  releasedMs: number
  measuring: boolean
  stopped: boolean
  /** The current holder keeps the lease until this resolves. */
  paused: Promise<void> | null
  handoffs: number
  readonly latency: Latency
}

/** Repeatedly waits for the lease, checks it and releases it immediately. */
async function contend(client: Client, contest: Contest, signal: AbortSignal): Promise<void> {
  while (!contest.stopped) {
    const lease = await client.acquire(NAME, { ttl: '10s', wait: '5m', signal })
    if (lease.remainingMs() <= 0) throw new Error('acquire returned an expired lease')
    const nowMs = performance.now()
    if (contest.paused !== null) {
      await contest.paused
      contest.releasedMs = 0
    }
    if (contest.measuring && contest.releasedMs > 0) {
      contest.handoffs++
      contest.latency.record(nowMs - contest.releasedMs)
    }
    contest.releasedMs = performance.now()
    await lease.release()
  }
}

/** Runs `work` while handoffs are paused. */
async function whilePaused(contest: Contest, work: () => Promise<void>): Promise<void> {
  let resume = () => {}
  contest.paused = new Promise((resolve) => (resume = resolve))
  await sleep(SETTLE_MS)
  await work()
  contest.paused = null
  resume()
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

export const contend64: Scenario = {
  name: 'contend',
  about: `${CLIENTS} clients queue for one lease; each checks it and releases it immediately`,
  repeats: BENCH.repeats,
  async run(bench) {
    const server = await bench.startServer()
    const clients = Array.from({ length: CLIENTS }, (_, i) =>
      createClient({ endpoints: [server.url], name: `bench-contend-${i}` }),
    )
    const contest: Contest = {
      releasedMs: 0,
      measuring: false,
      stopped: false,
      paused: null,
      handoffs: 0,
      latency: new Latency(),
    }
    const stop = new AbortController()
    setMaxListeners(2 * CLIENTS, stop.signal)
    try {
      await Promise.all(clients.map((client) => client.ready()))
      const contenders = clients.map((client) =>
        contend(client, contest, stop.signal).catch((error: unknown) => {
          if (!contest.stopped) throw error
        }),
      )
      const all = Promise.all(contenders)
      // Handoffs are sequential, so the JIT warms up slowly: the warm-up is as long as the measurement.
      await Promise.race([all, sleep(bench.seconds * 1_000)])
      let seconds = 0
      for (let slice = 0; slice < SLICES; slice++) {
        if (slice > 0) await whilePaused(contest, () => bench.measureBaseline())
        contest.measuring = true
        const startMs = performance.now()
        await Promise.race([all, sleep((bench.seconds * 1_000) / SLICES)])
        contest.measuring = false
        seconds += (performance.now() - startMs) / 1_000
      }
      contest.stopped = true
      stop.abort()
      await all
      const latency = contest.latency.percentiles()
      bench.note(
        `${SLICES} slices, with baseline measurements between them. ${CLIENTS} library clients (one connection each) in one process. Handoff latency runs from just before release() to ` +
          "the next holder's first valid remainingMs(), and covers the release, the offer and the claim.",
      )
      return [
        { name: 'handoffs', value: contest.handoffs / seconds, unit: '/s' },
        {
          name: 'handoff latency, p50',
          value: latency.p50,
          unit: 'ms',
          ...singleServerTarget(bench, { sense: 'at most', times: 4, of: 'synced batch + round trip' }),
        },
        { name: 'handoff latency, p99', value: latency.p99, unit: 'ms' },
        { name: 'handoff latency, max', value: latency.max, unit: 'ms' },
      ]
    } finally {
      contest.stopped = true
      stop.abort()
      await Promise.all(clients.map((client) => client.close()))
    }
  },
}

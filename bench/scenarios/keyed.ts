/**
 * Checks a per-key quota with ten million keys on a cluster, and measures its memory. Keys below half of the limit must
 * never be denied, and keys above the limit must be held to it, even when the leader is killed.
 */

import { createClient } from '@leasehold/client'
import { ERRORS, OK } from '@leasehold/protocol'
import { KeyTracker, zipf } from '../measure/keys.js'
import { MemberSessions } from '../raw/member-sessions.js'
import { GONE } from '../raw/session.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import type { ServerProcess } from '../system/server.js'

const KEYS = 10_000_000
const QUOTA = 'bench/per-key'
const LIMIT = { tokens: 100, perMs: 1_000, burst: 100 }
const IN_FLIGHT = 1_024
/** Fraction of requests that scan the keys in order, so that every key is used. The rest follow a Zipf distribution. */
const SCAN_SHARE = 0.5
/** A key is hot if it requests at least this multiple of its limit. */
const HOT_MULTIPLE = 2
const WATCHED = 64
const TOLERANCE = 0.03
/** How many times to poll for a hot key before giving up. */
const POLLS_MAX = 100
/** Length of the warm-up, as a multiple of --seconds. */
const WARM = 2
/** Length of the phase after the leader is killed, as a multiple of --seconds. */
const KILL = 4
const MEMORY_MB = 32

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** A closed loop of takes, spread evenly over the live members. */
class Load {
  readonly keys: KeyTracker
  readonly #startMs = performance.now()
  readonly #sessions: MemberSessions
  readonly #count: number
  #next = 0
  stopped = false
  answered = 0
  gone = 0
  rejected = 0
  #inFlight = 0

  constructor(keys: KeyTracker, count: number, sessions: MemberSessions) {
    this.keys = keys
    this.#count = count
    this.#sessions = sessions
  }

  start(): void {
    for (let user = 0; user < IN_FLIGHT; user++) this.#sendNext()
  }

  async end(): Promise<void> {
    this.stopped = true
    while (this.#inFlight > 0) await sleep(10)
  }

  #key(): number {
    if (Math.random() >= SCAN_SHARE) return zipf(this.#count, Math.random())
    this.#next = (this.#next + 1) % this.#count
    return this.#next
  }

  #sendNext(): void {
    const key = this.#key()
    this.#inFlight++
    this.keys.recordRequest(key, performance.now() - this.#startMs)
    this.#sessions.next().take(QUOTA, 1, `customer-${key}`, (code) => {
      this.#inFlight--
      this.#settle(key, code)
      if (!this.stopped) this.#sendNext()
    })
  }

  #settle(key: number, code: number): void {
    this.answered++
    if (code === OK) this.keys.recordAdmission(key)
    else if (code === ERRORS.QUOTA_EXCEEDED.wire) this.keys.recordDenial(key)
    else if (code === GONE) this.gone++
    else this.rejected++
  }
}

/** The range of admissions over the hot keys, as fractions of what the limit allows in the period. */
interface HotKeys {
  readonly min: number
  readonly max: number
  readonly count: number
  readonly seconds: number
}

/** Measures the hot keys since `fromMs`. If no key is hot yet, as early in a short run, waits for one. */
async function measureHotKeys(keys: KeyTracker, fromMs: number, pollMs: number): Promise<HotKeys> {
  for (let poll = 0; poll < POLLS_MAX; poll++) {
    const seconds = (performance.now() - fromMs) / 1_000
    const allowed = (LIMIT.tokens * seconds * 1_000) / LIMIT.perMs
    const hot = keys.watched.filter(({ requested }) => requested >= HOT_MULTIPLE * allowed)
    const shares = hot.map(({ admitted }) => admitted / allowed)
    if (hot.length > 0) return { min: Math.min(...shares), max: Math.max(...shares), count: hot.length, seconds }
    await sleep(pollMs)
  }
  throw new Error('no key exceeded its limit: the load was too small')
}

/** Live memory after a garbage collection, and RSS, for each server. */
async function memoryMB(servers: readonly ServerProcess[]): Promise<{ held: number; resident: number }[]> {
  return Promise.all(
    servers.map(async (server) => {
      const held = (await server.liveBytes()) / 1e6
      return { held, resident: (await server.rssBytes()) / 1e6 }
    }),
  )
}

/** Runs the same load without keys, so that the memory baseline includes what any loaded server needs. */
async function warmUp(bench: Bench, cluster: Cluster, sessions: MemberSessions): Promise<void> {
  let stopped = false
  let inFlight = 0
  const sendNext = () => {
    inFlight++
    sessions.next().take('bench/plain', 1, null, () => {
      inFlight--
      if (!stopped) sendNext()
    })
  }
  for (let user = 0; user < IN_FLIGHT; user++) sendNext()
  await sleep(WARM * bench.seconds * 1_000)
  stopped = true
  while (inFlight > 0) await sleep(10)
  await sleep(Math.min(1_000, bench.seconds * 1_000))
  await Promise.all(cluster.servers.map((server) => server.ready()))
}

async function measure(bench: Bench, cluster: Cluster, sessions: MemberSessions): Promise<Figure[]> {
  const count = Math.max(1_000, Math.round(KEYS / bench.shrink))
  await warmUp(bench, cluster, sessions)
  const idle = await memoryMB(cluster.servers)
  const load = new Load(new KeyTracker(count, WATCHED, LIMIT), count, sessions)
  const { keys } = load
  load.start()
  await sleep(bench.seconds * 1_000)
  keys.resetWatched()
  const fromMs = performance.now()
  const startAnswered = load.answered
  let early: typeof idle | null = null
  let polls = 0
  const pollMs = Math.min(1_000, bench.seconds * 1_000)
  do {
    await sleep(pollMs)
    if (early === null && keys.distinct >= count / 4) early = await memoryMB(cluster.servers)
    if (++polls % 10 === 0)
      bench.progress(`${keys.distinct} keys, ${load.answered} decisions, ${keys.falseDenials} false denials`)
  } while (keys.distinct < count)
  const steady = await measureHotKeys(keys, fromMs, pollMs)
  const perS = (load.answered - startAnswered) / steady.seconds
  const late = await memoryMB(cluster.servers)
  const worst = (since: typeof idle, kind: 'held' | 'resident') =>
    Math.max(...late.map((now, i) => now[kind] - since[i]![kind]))

  bench.progress('killing the leader')
  keys.resetWatched()
  const killedMs = performance.now()
  await sessions.kill(await cluster.leader())
  await sleep(KILL * bench.seconds * 1_000)
  const changed = await measureHotKeys(keys, killedMs, pollMs)
  await load.end()
  const allowed = LIMIT.tokens * changed.seconds
  const extra = (changed.max - 1 - TOLERANCE) * allowed
  bench.note(
    `${count} keys, ${IN_FLIGHT} requests in flight over three members. Half scan the keys in order; half follow a Zipf distribution (exponent 1). ${load.gone} requests were lost with the leader, and ${load.rejected} others got no decision.`,
  )
  bench.note(
    `Hot keys are the ${steady.count} that requested at least ${HOT_MULTIPLE}x their limit. ${keys.aboveHalf} of ${keys.distinct} keys exceeded half of the limit at some point.`,
  )
  return [
    { name: 'decisions, three members', value: perS, unit: '/s' },
    { name: 'distinct keys', value: keys.distinct, unit: '' },
    ...target('denials of keys below half of the limit', keys.falseDenials, '', 'at most', 0),
    ...target('hot keys: admitted / limit, min', steady.min, 'x', 'at least', 1 - TOLERANCE),
    ...target('hot keys: admitted / limit, max', steady.max, 'x', 'at most', 1 + TOLERANCE),
    ...target(
      'leader killed: max excess over limit + 3%, in bursts',
      Math.max(0, extra / LIMIT.burst),
      'x',
      'at most',
      1,
    ),
    ...target('live memory added by keys, worst member', worst(idle, 'held'), 'MB', 'at most', MEMORY_MB),
    { name: 'live memory added by the last 75% of keys', value: worst(early ?? late, 'held'), unit: 'MB' },
    { name: 'RSS added by keys, worst member', value: worst(idle, 'resident'), unit: 'MB' },
  ]
}

function target(
  name: string,
  value: number,
  unit: Figure['unit'],
  sense: 'at most' | 'at least',
  times: number,
): Figure[] {
  return [{ name, value, unit, target: { sense, times, of: 'absolute' } }]
}

export const keyed: Scenario = {
  name: 'keyed',
  about: 'a per-key quota with 10 million keys: accuracy, failover and memory',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const cluster = await bench.startCluster([], true)
    const client = createClient({ endpoints: cluster.urls, name: 'bench-keyed' })
    const sessions = await MemberSessions.open(cluster, 'bench-keyed')
    try {
      await client.setQuota(QUOTA, { bandwidths: [LIMIT], perKey: true })
      await client.setQuota('bench/plain', {
        bandwidths: [{ tokens: 1_000_000_000, perMs: 1_000, burst: 1_000_000_000 }],
      })
      return await measure(bench, cluster, sessions)
    } finally {
      sessions.close()
      await client.close()
    }
  },
}

/**
 * Child process of `Holders`: holds and renews leases while other clients overload the cluster, honoring retry-after
 * hints. It also polls each member's /healthz, as a supervisor would, and probes each member with acquire/release
 * cycles. Reports its statistics on request, and exits with its parent.
 */
import { get } from 'node:http'
import { get as getOverTls } from 'node:https'
import { ERRORS, OK } from '@leasehold/protocol'
import { Latency, type Percentiles } from '../measure/latency.js'
import { wallMs } from '../measure/wall-clock.js'
import { Redialed, urlsFrom } from '../raw/reconnecting-session.js'
import { LATE } from '../raw/session.js'

export interface HoldersAsked {
  readonly urls: readonly string[]
  readonly count: number
  readonly ttlMs: number
  /** Range of the random interval between two renewals of a lease. */
  readonly renewMs: readonly [number, number]
}

/** Statistics since the previous report. */
export interface HoldersTold {
  /** Time from when a renewal was due until it succeeded, including retries. */
  readonly renewals: Percentiles
  readonly rejections: number
  readonly late: number
  /** Leases that ended before their renewal was executed, or before its reply arrived. */
  readonly lost: number
  readonly health: Percentiles
  /** /healthz requests that failed or timed out. */
  readonly missed: number
  /** Start time (`wallMs`) and duration of each probe cycle. The duration is null if the cycle failed. */
  readonly probes: readonly (readonly [atMs: number, tookMs: number | null])[]
}

const SESSIONS = 100
const PATIENCE_MS = 1_000
const HEALTH_EVERY_MS = 250
const HEALTH_MS_MAX = 1_000
const PROBE_EVERY_MS = 50
const AGAIN_MS = 50

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))
const between = ([from, to]: readonly [number, number]) => from + Math.random() * (to - from)

class Sights {
  renewals = new Latency()
  health = new Latency()
  rejections = 0
  late = 0
  lost = 0
  missed = 0
  probes: [number, number | null][] = []

  told(): HoldersTold {
    const { rejections, late, lost, missed, probes } = this
    const [renewals, health] = [this.renewals.percentiles(), this.health.percentiles()]
    return { renewals, rejections, late, lost, health, missed, probes }
  }
}
let seen = new Sights()

/** Sends one request, and resolves with the reply's code and fields. */
function asked(ask: (answer: (code: number, fields: readonly unknown[]) => void) => void) {
  return new Promise<readonly [number, readonly unknown[]]>((resolve) => {
    ask((code, fields) => resolve([code, fields]))
  })
}

/** Counts a failed attempt, and returns the delay before the retry. */
function pauseMs(code: number, fields: readonly unknown[]): number {
  if (code === LATE) seen.late++
  if (code !== ERRORS.OVERLOADED.wire) return AGAIN_MS
  seen.rejections++
  return fields[1] as number
}

async function acquired(line: Redialed, name: string, ttlMs: number): Promise<number> {
  for (;;) {
    const [code, fields] = await asked((answer) => line.session.acquire(name, 'holder', ttlMs, answer))
    if (code === OK) return fields[0] as number
    await sleep(pauseMs(code, fields))
  }
}

/** Holds one lease for the life of the process, and acquires it again if it is lost. */
async function hold(line: Redialed, name: string, { ttlMs, renewMs }: HoldersAsked, held: () => void): Promise<void> {
  for (let first = true; ; first = false) {
    let token = await acquired(line, name, ttlMs)
    let endsMs = performance.now() + ttlMs
    if (first) held()
    // Stagger the first renewals: real holders do not all start at the same time.
    await sleep(first ? Math.random() * renewMs[1] : between(renewMs))
    while (token !== 0) {
      const dueMs = performance.now()
      const renewed = await renew(line, name, token, ttlMs)
      if (renewed === null || performance.now() > endsMs) {
        seen.lost++
        token = 0
        continue
      }
      endsMs = renewed
      seen.renewals.record(performance.now() - dueMs)
      await sleep(between(renewMs))
    }
  }
}

/** Returns the lease's new expiry time, or null if the lease was lost. */
async function renew(line: Redialed, name: string, token: number, ttlMs: number): Promise<number | null> {
  for (;;) {
    const sentMs = performance.now()
    const [code, fields] = await asked((answer) => line.session.renew(name, token, answer))
    if (code === OK) return sentMs + ttlMs
    if (code === ERRORS.LEASE_LOST.wire || code === ERRORS.LEASE_NOT_FOUND.wire) return null
    await sleep(pauseMs(code, fields))
  }
}

/** Requests /healthz on a new connection each time, as supervisors do. */
function lives(url: string): void {
  const startMs = performance.now()
  let over = false
  const end = (well: boolean) => {
    if (over) return
    over = true
    if (well) seen.health.record(performance.now() - startMs)
    else seen.missed++
  }
  const ask = url.startsWith('https:') ? getOverTls : get
  const request = ask(`${url}/healthz`, { agent: false, timeout: HEALTH_MS_MAX }, (answer) => {
    answer.resume()
    answer.once('end', () => end(answer.statusCode === 200 && performance.now() - startMs <= HEALTH_MS_MAX))
  })
  request.once('timeout', () => request.destroy())
  request.once('error', () => end(false))
}

async function probe(line: Redialed, name: string): Promise<void> {
  const [atMs, startMs] = [wallMs(), performance.now()]
  const [code, fields] = await asked((answer) => line.session.acquire(name, 'probe', PATIENCE_MS, answer))
  if (code === OK) {
    const [released] = await asked((answer) => line.session.release(name, fields[0] as number, answer))
    if (released === OK) {
      seen.probes.push([atMs, performance.now() - startMs])
      return
    }
  }
  seen.probes.push([atMs, null])
}

async function begin(told: HoldersAsked): Promise<void> {
  const { urls, count } = told
  const dial = (name: string, i: number) => Redialed.open(urlsFrom(urls, i), name, PATIENCE_MS)
  const lines = await Promise.all(
    Array.from({ length: Math.min(SESSIONS, count) }, (_, i) => dial(`bench-holders-${i}`, i)),
  )
  const probes = await Promise.all(urls.map((_, i) => dial(`bench-probe-${i}`, i)))
  await new Promise<void>((resolve) => {
    let left = count
    for (let i = 0; i < count; i++)
      void hold(lines[i % lines.length]!, `bench/holders/${i}`, told, () => {
        if (--left === 0) resolve()
      })
  })
  setInterval(() => urls.forEach(lives), HEALTH_EVERY_MS)
  let turn = 0
  setInterval(() => {
    turn++
    for (const [i, line] of probes.entries()) void probe(line, `bench/probe/${i}/${turn}`)
  }, PROBE_EVERY_MS)
}

process.on('message', async (message: HoldersAsked | 'report') => {
  if (message === 'report') {
    process.send!(seen.told())
    seen = new Sights()
    return
  }
  await begin(message)
  process.send!('ready')
})
process.once('disconnect', () => process.exit(0))

/**
 * Measures mass expiry: how fast 100,000 leases due in the same second end, and the effect on other clients. Other
 * leases are renewed in an open loop over raw sessions, first while nothing is due and then during the sweep.
 */

import { BENCH } from '../limits.js'
import { type LoadResult, openLoop } from '../load/driver.js'
import { Latency } from '../measure/latency.js'
import { longestStall, POLL_MS, pollStalls, type Sample } from '../measure/stalls.js'
import { RawLeases } from '../raw/leases.js'
import { openSessions, type RawSession } from '../raw/session.js'
import type { Bench, Scenario } from '../scenario.js'
import type { ServerProcess } from '../system/server.js'

const DUE = 100_000
const DUE_WITHIN_MS = 1_000
const RENEWED = 512
const RENEWED_TTL_MS = 3_600_000
const FILL_IN_FLIGHT = 512
const RENEWALS_PER_S = 2_000
const IN_FLIGHT_MAX = 8_192
/** How long the load continues after the first lease is due: twice the target. */
const WATCH_SECONDS = 10
/** Replaces WATCH_SECONDS under --shrink. */
const SHORT_WATCH_SECONDS = 1.5
/** Time allowed for acquiring all leases before the first is due. */
const FILL_MS = 15_000

interface RenewalRun {
  readonly load: LoadResult
  readonly samples: readonly Sample[]
  readonly units: readonly (readonly [intendedMs: number, latencyMs: number])[]
}

/** Runs renewals in an open loop, recording each one, while sampling the gauges. */
async function runRenewals(
  server: ServerProcess,
  renewed: RawLeases,
  seconds: number,
  warmSeconds: number,
): Promise<RenewalRun> {
  const units: (readonly [number, number])[] = []
  const polling = pollStalls(server, 'leasehold_leases')
  const load = await openLoop({
    unit: renewed.renewals(),
    ratePerS: RENEWALS_PER_S,
    inFlightMax: IN_FLIGHT_MAX,
    seconds,
    warmSeconds,
    observe: (intendedMs, latencyMs) => void units.push([intendedMs, latencyMs]),
  })
  await polling.stop()
  if (load.failed > 0) throw new Error(`${load.failed} renewals failed`)
  return { load, samples: polling.samples, units }
}

async function measure(bench: Bench, server: ServerProcess, sessions: readonly RawSession[]) {
  const count = Math.ceil(DUE / bench.shrink)
  const renewed = new RawLeases(sessions, RENEWED, 'bench/kept/', 24)
  await renewed.acquireAll(RENEWED, () => RENEWED_TTL_MS)
  const due = new RawLeases(sessions, count, 'bench/due/', 24)
  const idleSeconds = Math.max(0.5, bench.seconds)
  const dueMs =
    performance.now() + FILL_MS / Math.sqrt(bench.shrink) + idleSeconds * 1_000 * (1 + BENCH.warmShare) + 1_000
  const endsMs = (at: number) => dueMs + (DUE_WITHIN_MS * at) / count
  bench.progress(`acquiring ${count} leases that expire together`)
  await due.acquireAll(FILL_IN_FLIGHT, (at) => Math.ceil(endsMs(at) - performance.now()))
  const idle = await runRenewals(server, renewed, idleSeconds, idleSeconds * BENCH.warmShare)
  if (performance.now() > dueMs - 100)
    throw new Error('setup took too long: the leases were due before the idle phase ended')
  const warmSeconds = (dueMs - performance.now()) / 1_000
  const busy = await runRenewals(server, renewed, bench.shrink > 1 ? SHORT_WATCH_SECONDS : WATCH_SECONDS, warmSeconds)
  const endedMs = busy.samples.find((s) => s.atMs > dueMs && s.gauge <= RENEWED)?.atMs ?? Number.NaN
  return { idle, busy, dueMs, endedMs }
}

export const expire: Scenario = {
  name: 'expire',
  about: '100,000 leases expire in the same second while others are renewed',
  repeats: 1,
  async run(bench) {
    const server = await bench.startServer()
    const sessions = await openSessions(server.url, BENCH.connections, 'bench-expire')
    try {
      const { idle, busy, dueMs, endedMs } = await measure(bench, server, sessions)
      const during = new Latency()
      for (const [intendedMs, latencyMs] of busy.units)
        if (intendedMs >= dueMs && intendedMs < endedMs) during.record(latencyMs)
      const sweep = during.percentiles()
      const idleP99 = idle.load.latency.p99
      bench.note(
        `Raw sessions, ${BENCH.connections} connections; ${RENEWALS_PER_S} renewals/s of ${RENEWED} other leases in an open loop, latency from the intended ` +
          'start. "Idle" is before any lease is due. "During expiry" is from the first due time until leasehold_leases (sampled every 100 ms) shows that all have expired.',
      )
      bench.note(
        'Event-loop stalls are measured inside the server, by leasehold_loop_stall_seconds (the maximum since the previous sample).',
      )
      const sweeping = busy.samples.filter((s) => s.atMs >= dueMs && !(s.atMs > endedMs + POLL_MS))
      return [
        {
          name: 'time until all have expired',
          value: (endedMs - dueMs) / 1_000,
          unit: 's',
          target: { sense: 'at most', times: 5, of: 'absolute' },
        },
        { name: 'renewal p50, idle', value: idle.load.latency.p50, unit: 'ms' },
        { name: 'renewal p99, idle', value: idleP99, unit: 'ms' },
        { name: 'renewal p50, during expiry', value: sweep.p50, unit: 'ms' },
        { name: 'renewal p99, during expiry', value: sweep.p99, unit: 'ms' },
        { name: 'renewal max, during expiry', value: sweep.max, unit: 'ms' },
        {
          name: 'renewal p99, during expiry / idle',
          value: sweep.p99 / idleP99,
          unit: 'x',
          target: { sense: 'at most', times: 20, of: 'absolute' },
        },
        { name: 'longest event-loop stall, idle', value: longestStall(idle.samples), unit: 'ms' },
        {
          name: 'longest event-loop stall, during expiry',
          value: longestStall(sweeping),
          unit: 'ms',
          target: { sense: 'at most', times: 50, of: 'absolute' },
        },
      ]
    } finally {
      for (const session of sessions) session.close()
    }
  },
}

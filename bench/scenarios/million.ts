/**
 * Measures a server with a million live leases: memory, recovery time after SIGKILL, and renewal throughput relative to
 * a nearly empty server. Uses raw sessions. The TTL is an hour, so no lease expires during the run.
 */
import { OK } from '@leasehold/protocol'
import { BENCH } from '../limits.js'
import { closedLoop } from '../load/driver.js'
import { median } from '../measure/latency.js'
import { RawLeases } from '../raw/leases.js'
import { openSessions, RawSession } from '../raw/session.js'
import type { Bench, Scenario } from '../scenario.js'
import type { ServerProcess } from '../system/server.js'
import { checkAndNoteLoads } from './notes.js'

const LEASES = 1_000_000
const NAME_BYTES = 40
const IN_FLIGHT = 512
const TTL_MS = 3_600_000
/** Many short pairs give a stable median, although the machine's speed varies from second to second. */
const PAIRS = 12
const PAIR_SHARE = 0.5
const RETRY_MS = 20
const RECOVERY_MS_MAX = 120_000

interface LoadedServer {
  readonly server: ServerProcess
  readonly sessions: readonly RawSession[]
  readonly leases: RawLeases
}

async function startWithLeases(bench: Bench, count: number): Promise<LoadedServer> {
  const server = await bench.startServer()
  const sessions = await openSessions(server.url, BENCH.connections, 'bench-million')
  const leases = new RawLeases(sessions, count, 'bench/million/tenant-', NAME_BYTES)
  await leases.acquireAll(IN_FLIGHT, () => TTL_MS)
  return { server, sessions, leases }
}

/** Measures renewals per second, alternating between the two servers. */
async function comparePairs(
  bench: Bench,
  seconds: number,
  empty: LoadedServer,
  full: LoadedServer,
): Promise<{ empty: number[]; full: number[] }> {
  const perS = { empty: [] as number[], full: [] as number[] }
  for (let pair = 0; pair < PAIRS; pair++) {
    for (const which of ['empty', 'full'] as const) {
      const { leases } = which === 'empty' ? empty : full
      const load = await closedLoop({ unit: leases.renewals(), inFlight: IN_FLIGHT, seconds })
      checkAndNoteLoads(bench, 'raw sessions', [load])
      perS[which].push(load.perS)
    }
    bench.progress(
      `pair ${pair + 1} of ${PAIRS}: ${Math.round(perS.empty[pair]!)}/s empty, ${Math.round(perS.full[pair]!)}/s full`,
    )
  }
  return perS
}

/** One attempt to connect and write; false when any of it fails. */
async function tryWrite(url: string, attempt: number): Promise<boolean> {
  const session = await RawSession.open(url, 'bench-after').catch(() => null)
  if (session === null) return false
  const code = await new Promise<number>((resolve) => session.acquire(`bench/after/${attempt}`, 'h', TTL_MS, resolve))
  session.close()
  return code === OK
}

/** Milliseconds from SIGKILL to the first write that the new process acknowledges. Throws if there is none. */
async function killToWrite(server: ServerProcess): Promise<number> {
  const killedMs = await server.killAndRespawn()
  for (let attempt = 0; server.alive && performance.now() - killedMs < RECOVERY_MS_MAX; attempt++) {
    if (await tryWrite(server.url, attempt)) return performance.now() - killedMs
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
  }
  throw new Error(`no write was acknowledged after kill -9:\n${server.lastOutput}`)
}

/** Renews a sample of leases with their fencing tokens from before the kill. Throws if one was lost. */
async function verifySurvivors(url: string, before: RawLeases): Promise<void> {
  const session = await RawSession.open(url, 'bench-verify')
  const step = Math.max(1, Math.floor(before.tokens.length / 1_000))
  try {
    for (let at = 0; at < before.tokens.length; at += step) {
      const code = await new Promise<number>((resolve) => session.renew(before.name(at), before.tokens[at]!, resolve))
      if (code !== OK) throw new Error(`${before.name(at)} did not survive kill -9 (code ${code})`)
    }
  } finally {
    session.close()
  }
}

export const million: Scenario = {
  name: 'million',
  about: 'a million live leases (40-byte names, distinct holders): memory, recovery time and renewal throughput',
  repeats: 1,
  async run(bench) {
    const count = Math.ceil(LEASES / bench.shrink)
    const empty = await startWithLeases(bench, IN_FLIGHT)
    bench.progress(`acquiring ${count} leases`)
    const startMs = performance.now()
    const full = await startWithLeases(bench, count)
    const fillPerS = (count * 1_000) / (performance.now() - startMs)
    const rssFilled = await full.server.rssBytes()
    bench.progress(`renewing each once; ${Math.round(rssFilled / 1e6)} MB resident`)
    full.server.watchRss()
    await full.leases.renewAll(IN_FLIGHT)
    const seconds = bench.seconds * PAIR_SHARE
    const perS = await comparePairs(bench, seconds, empty, full)
    const rssMax = Math.max(full.server.rssBytesMax, await full.server.rssBytes())
    for (const session of [...empty.sessions, ...full.sessions]) session.close()
    await bench.measureBaseline()
    bench.progress('kill -9')
    const recoveryMs = await killToWrite(full.server)
    await verifySurvivors(full.server.url, full.leases)
    bench.note(
      `Two servers run side by side: "empty" holds ${IN_FLIGHT} leases, "full" holds ${count}. They are loaded alternately, ${PAIRS} times for ${seconds} s ` +
        `each, with round-robin renewals and ${IN_FLIGHT} in flight. The ratio is the median over pairs.`,
    )
    bench.note(
      'Peak RSS is sampled every 100 ms during those loads and while each lease is renewed once. Recovery after kill -9 has ' +
        'a warm page cache, and ends with the first successful acquire. Then 1,000 leases are renewed with their old fencing tokens.',
    )
    const ratios = perS.full.map((value, i) => value / perS.empty[i]!)
    return [
      { name: 'acquires while filling', value: fillPerS, unit: '/s' },
      { name: 'RSS after filling', value: rssFilled / 1e6, unit: 'MB' },
      {
        name: 'peak RSS under renewals',
        value: rssMax / 1e6,
        unit: 'MB',
        target: { sense: 'at most', times: 900, of: 'absolute' },
      },
      { name: 'renewals, empty server', value: median(perS.empty), unit: '/s' },
      { name: 'renewals, full server', value: median(perS.full), unit: '/s' },
      {
        name: 'renewals, full / empty',
        value: median(ratios),
        unit: 'x',
        target: { sense: 'at least', times: 0.85, of: 'absolute' },
      },
      {
        name: 'kill -9 to first write',
        value: recoveryMs / 1_000,
        unit: 's',
        target: { sense: 'at most', times: 6, of: 'absolute' },
      },
    ]
  },
}

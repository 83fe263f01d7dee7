/**
 * Measures what open console tabs cost the member that serves them. It replays the polls of each view, with one
 * connection per tab, against a member that holds 100,000 leases.
 */
import { Agent, get } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '@leasehold/client'
import { OK } from '@leasehold/protocol'
import { BENCH } from '../limits.js'
import { fill } from '../load/fill.js'
import { openSessions } from '../raw/session.js'
import { untilAdmitted } from '../raw/until-admitted.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { ServerProcess } from '../system/server.js'

const TABS = 100
const LEASES = 100_000
const QUOTAS = 50
const KEYS = 100
const WORKERS = 100
const TTL_MS = 3_600_000
const POLL_MS = 3_000
/** Multiplies --seconds, so that a measurement covers several polls. */
const DURATION_FACTOR = 2
const CORE_PERCENT_MAX = 10

/** A path below /v1/, and the interval at which a tab requests it. */
type Poll = readonly [resource: string, intervalMs?: number]

/** Keep in step with the `usePoll` calls in console/. */
const viewsOf = (cursor: string): Readonly<Record<string, readonly Poll[]>> => ({
  overview: [
    ['cluster'],
    ['cluster/activity', 6_000],
    ['quotas?order=denied&limit=6', 6_000],
    ['leases?waiting=true&order=wait&limit=5', 6_000],
    ['history?order=newest&limit=16', 15_000],
  ],
  leases: [['leases?limit=50']],
  'leases by age': [['leases?order=age&limit=50']],
  'leases by holder': [['leases?holder=holder-999&order=waiters&limit=50']],
  'one lease': [
    ['leases/job-0'],
    ['leases/job-0/waiters?limit=8'],
    [`leases/job-0/history?after=${cursor}&limit=1000`],
  ],
  quotas: [['quotas?limit=50'], ['quotas?order=denied&limit=11', 6_000]],
  'one per-key quota': [
    ['quotas/q0'],
    ['quotas/q0/top?limit=10'],
    ['quotas/q0/top?order=denied&limit=10'],
    ['quotas/q0/activity', 5_000],
    ['quotas/q0/blocks?limit=20', 6_000],
  ],
  'one shared quota': [['quotas/q1'], ['quotas/q1/usage'], ['quotas/q1/activity', 5_000]],
  pools: [['pools?limit=25']],
  // The blast radius is read again only if the selection or the pool changes.
  'one pool': [['pools/p'], ['pools/p/workers'], ['pools/p/blast-radius?zone=zone-0', 60_000]],
})
const EVERY_VIEW: readonly Poll[] = [
  ['access/whoami', 10_000],
  ['../readyz', 3_000],
]

/** Returns the cursor of the newest event. */
async function populate({ shrink }: Bench, { url }: ServerProcess): Promise<string> {
  const sessions = await openSessions(url, BENCH.connections, 'bench-console')
  const client = createClient({ endpoints: [url], name: 'bench-console' })
  try {
    await fill(Math.ceil(LEASES / shrink), 256, (at, done) =>
      untilAdmitted(
        (onReply) => sessions[at % sessions.length]!.acquire(`job-${at}`, `holder-${at}`, TTL_MS, onReply),
        (code) => done(code === OK),
      ),
    )
    const quota = (i: number) => ({ bandwidths: [{ tokens: 10, perMs: 1_000 }], perKey: i === 0 })
    await Promise.all(Array.from({ length: QUOTAS }, (_, i) => client.setQuota(`q${i}`, quota(i))))
    for (let i = 0; i < KEYS; i++) await send(url, 'POST', 'quotas/q0/take', { key: `key-${i}` })
    await client.setPool('p', { settleMs: 0 })
    const join = (i: number) => send(url, 'PUT', `pools/p/workers/w${i}`, { zone: `zone-${i % 3}`, ttlMs: TTL_MS })
    for (let i = 0; i < WORKERS; i++) await join(i)
    const isMapComplete = async () => (await fetch(`${url}/v1/pools/p/blast-radius?workers=w${WORKERS - 1}`)).ok
    for (let tries = 0; tries < 100 && !(await isMapComplete()); tries++) await sleep(100)
    const newest = await fetch(`${url}/v1/history?order=newest&limit=1`)
    return ((await newest.json()) as { events: { cursor: string }[] }).events[0]!.cursor
  } finally {
    for (const session of sessions) session.close()
    await client.close()
  }
}

async function send(url: string, method: string, resource: string, body: object): Promise<void> {
  const headers = { 'content-type': 'application/json' }
  const response = await fetch(`${url}/v1/${resource}`, { method, headers, body: JSON.stringify(body) })
  const text = await response.text()
  if (!response.ok) throw new Error(`${method} ${resource} failed: ${text}`)
}

function poll(url: string, agent: Agent): Promise<void> {
  return new Promise((resolve, reject) => {
    const headers = { accept: 'application/json', 'leasehold-client': 'console' }
    get(url, { agent, headers }, (response) => {
      if (response.statusCode !== 200) reject(new Error(`GET ${url} returned ${response.statusCode}`))
      response.resume().once('end', resolve)
    }).once('error', reject)
  })
}

/** Tabs are spread evenly over each interval, which is the worst case: no two requests share a read barrier. */
async function replay(url: string, tabs: readonly Agent[], polls: readonly Poll[], durationMs: number): Promise<void> {
  const startMs = performance.now()
  const run = async (agent: Agent, tab: number, [resource, intervalMs = POLL_MS]: Poll): Promise<void> => {
    for (let dueMs = (tab / tabs.length) * intervalMs; dueMs < durationMs; dueMs += intervalMs) {
      await sleep(Math.max(0, startMs + dueMs - performance.now()))
      await poll(`${url}/v1/${resource}`, agent)
    }
  }
  await Promise.all([sleep(durationMs), ...tabs.flatMap((agent, tab) => polls.map((one) => run(agent, tab, one)))])
}

/** The server's CPU time during `work`, as a percentage of one core. */
async function corePercent(server: ServerProcess, work: () => Promise<unknown>): Promise<number> {
  const [beforeMs, startMs] = [await server.cpuMs(), performance.now()]
  await work()
  return (100 * ((await server.cpuMs()) - beforeMs)) / (performance.now() - startMs)
}

export const consoleTabs: Scenario = {
  name: 'console',
  about: `CPU time of a member that serves ${TABS} open console tabs`,
  repeats: 1,
  optIn: true,
  async run(bench) {
    const durationMs = DURATION_FACTOR * bench.seconds * 1_000
    const [server, without] = await Promise.all([
      bench.startServer(),
      bench.startCluster(['--no-console']).then((cluster) => cluster.leader()),
    ])
    await sleep(durationMs)
    const idle = await Promise.all([server, without].map((one) => corePercent(one, () => sleep(durationMs))))
    const figures: Figure[] = [
      { name: 'idle, console not open: share of a core', value: idle[0]!, unit: '%' },
      { name: 'idle, with --no-console: share of a core', value: idle[1]!, unit: '%' },
    ]
    bench.progress('creating leases, quotas and workers')
    const views = viewsOf(encodeURIComponent(await populate(bench, server)))
    await sleep(durationMs)
    const noTabs = await corePercent(server, () => sleep(durationMs))
    figures.push({ name: 'leases held, no tabs: share of a core', value: noTabs, unit: '%' })
    const tabs = Array.from({ length: TABS }, () => new Agent({ keepAlive: true }))
    try {
      for (const [view, polls] of Object.entries(views)) {
        bench.progress(view)
        const run = (ms: number) => replay(server.url, tabs, [...polls, ...EVERY_VIEW], ms)
        await run(durationMs / 2)
        const value = await corePercent(server, () => run(durationMs))
        const target = { sense: 'at most', times: CORE_PERCENT_MAX, of: 'absolute' } as const
        figures.push({ name: `${TABS} tabs of ${view}: share of a core`, value, unit: '%', target })
      }
    } finally {
      for (const agent of tabs) agent.destroy()
    }
    bench.note(`One member serves all tabs, and holds ${Math.ceil(LEASES / bench.shrink)} leases while they are open.`)
    return figures
  },
}

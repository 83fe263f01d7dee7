/**
 * Compares a million keys that have a plan, an anchor and usage with a thousand, through every step that touches all
 * of them. One of three members is down until it has to install a snapshot.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, createClient } from '@leasehold/client'
import { ANCHOR_MAX, OK } from '@leasehold/protocol'
import { fill } from '#system/fill.js'
import { MAIN } from '#system/main-path.js'
import { openSessions } from '#system/wire/session.js'
import { BENCH } from '../limits.js'
import { measureStep, POLL_MS, type Step, stallMsOf } from '../measure/steps.js'
import { ALLOWANCE, uuidKey } from '../raw/counted-takes.js'
import { untilAdmitted } from '../raw/until-admitted.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import type { ServerProcess } from '../system/server.js'

const MANY = 1_000_000
const FEW = 1_000
/** The takes whose CPU time is measured, and those that follow the end of the month. */
const TAKES = 150_000
const IN_FLIGHT = 512
const WAIT_MS_MAX = 300_000
const MONTH_MS = 31 * 86_400_000
const MIB = 1_048_576
const QUOTA = 'subscribers'
const LIMIT = { allowances: [{ tokens: ALLOWANCE, per: 'month' }] } as const
const SPEC = { perKey: true, ...LIMIT, plans: { basic: LIMIT, pro: LIMIT } } as const
/** What the console and a scraper request about the quota. */
const PAGES = ['', '/keys', '/keys?window=previous', '/assignments', `/keys/${uuidKey(0)}`]

/** Runs a command of the CLI, and returns the number of lines that it printed. */
async function cli(...args: readonly string[]): Promise<number> {
  const child = spawn(process.execPath, [MAIN, ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  let [lines, errors] = [0, '']
  child.stdout.on('data', (chunk: Buffer) => {
    for (let at = chunk.indexOf('\n'); at >= 0; at = chunk.indexOf('\n', at + 1)) lines++
  })
  child.stderr.on('data', (chunk: Buffer) => {
    errors += chunk.toString()
  })
  const [code] = await once(child, 'close')
  if (code !== 0) throw new Error(`leasehold ${args.join(' ')} exited with ${code}:\n${errors}`)
  return lines
}

async function until(what: string, isDone: () => Promise<boolean>): Promise<void> {
  for (const untilMs = performance.now() + WAIT_MS_MAX; !(await isDone()); await sleep(POLL_MS))
    if (performance.now() > untilMs) throw new Error(`timed out waiting for ${what}`)
}

/** One cluster with `count` subscribers. */
class Trial {
  readonly steps: Step[] = []
  readonly figures: Figure[] = []
  readonly #bench: Bench
  readonly #cluster: Cluster
  readonly #count: number
  readonly #client: Client

  constructor(bench: Bench, cluster: Cluster, count: number, client: Client) {
    this.#bench = bench
    this.#cluster = cluster
    this.#count = count
    this.#client = client
  }

  async run(folder: string): Promise<void> {
    const leader = await this.#cluster.leader()
    const [follower, absent] = this.#cluster.servers.filter((server) => server !== leader)
    await this.#client.setQuota(QUOTA, SPEC)
    await absent!.kill()
    await this.#fill(join(folder, 'subscribers.csv'))
    await this.#read(folder)
    await this.#step('a member catches up', () => this.#join(absent!))
    await this.#measureMemory(follower!)
    await absent!.kill()
    await this.#step('restart', async () => {
      absent!.respawn()
      await absent!.ready()
    })
    await this.#end()
  }

  async #step(name: string, work: (url: string) => Promise<unknown>): Promise<void> {
    const { url } = await this.#cluster.leader()
    const step = await measureStep(this.#cluster, name, () => work(url))
    this.steps.push(step)
    this.#bench.progress(`${this.#count}: ${name}: ${step.seconds.toFixed(1)} s, stall ${step.stallMs.toFixed(0)} ms`)
  }

  /** Takes from the keys in turn, which is in no order. */
  async #take(url: string, takes: number): Promise<void> {
    const sessions = await openSessions(url, BENCH.connections, 'bench-subscribers')
    try {
      await fill(takes, IN_FLIGHT, (n, done) =>
        untilAdmitted(
          (onReply) => sessions[n % sessions.length]!.take(QUOTA, 1, uuidKey(n % this.#count), onReply),
          (code) => done(code === OK),
        ),
      )
    } finally {
      for (const session of sessions) session.close()
    }
  }

  async #fill(file: string): Promise<void> {
    const row = (_: unknown, n: number): string => `${uuidKey(n)},${n % 3 ? 'basic' : 'pro'},${1 + (n % ANCHOR_MAX)}\n`
    await writeFile(file, `key,plan,anchor\n${Array.from({ length: this.#count }, row).join('')}`)
    await this.#step('import', async (url) => void (await cli('quota', 'import', QUOTA, file, '--url', url)))
    const takes = Math.ceil(TAKES / this.#bench.shrink)
    await this.#step('first takes', (url) => this.#take(url, Math.max(this.#count, takes)))
    const leader = await this.#cluster.leader()
    const beforeMs = await leader.cpuMs()
    await this.#step('takes', (url) => this.#take(url, takes))
    const value = (((await leader.cpuMs()) - beforeMs) * 1_000) / takes
    this.figures.push({ name: "a take's CPU time on the leader", value, unit: 'us' })
  }

  async #read(folder: string): Promise<void> {
    for (const [name, command] of [
      ['usage report', 'usage'],
      ['export', 'assignments'],
    ] as const)
      await this.#step(name, async (url) => {
        const rows = (await cli('quota', command, QUOTA, '--csv', '--url', url)) - 1
        // A month that ends during the run leaves the report.
        if (rows !== this.#count) this.#bench.note(`The ${name} had ${rows} rows for ${this.#count} subscribers.`)
      })
    await this.#step("the console's pages", async (url) => {
      for (const page of PAGES) {
        const response = await fetch(`${url}/v1/quotas/${QUOTA}${page}`)
        if (!response.ok) throw new Error(`GET ${response.url}: ${await response.text()}`)
        await response.arrayBuffer()
      }
    })
    const backup = join(folder, 'backup')
    await this.#step('backup', async (url) => void (await cli('backup', backup, '--url', url)))
    await this.#step('restore', async () => void (await cli('restore', backup, '--data', join(folder, 'restored'))))
  }

  /** Returns the member's longest stall after it began to listen. */
  async #join(server: ServerProcess): Promise<number> {
    server.respawn()
    // A member that is still starting has no metrics.
    await until('the member to start', async () => (await stallMsOf(server).catch(() => Number.NaN)) >= 0)
    let longestMs = 0
    await until('the member to catch up', async () => {
      const [keys, stall] = await server.metrics(['leasehold_usage_keys', 'leasehold_loop_stall_seconds'])
      longestMs = Math.max(longestMs, stall! * 1_000)
      return keys === this.#count
    })
    return longestMs
  }

  /** A forced garbage collection blocks, so this needs a follower that the others can do without. */
  async #measureMemory(server: ServerProcess): Promise<void> {
    const gauges = ['state_bytes', 'state_budget_bytes', 'usage_bytes', 'usage_budget_bytes']
    const [state, stateBudget, usage, usageBudget] = await server.metrics(gauges.map((name) => `leasehold_${name}`))
    const [resident, live] = [await server.rssBytes(), await server.liveBytes()]
    for (const [name, bytes] of Object.entries({ 'live memory': live, 'resident memory': resident, state, usage }))
      this.figures.push({ name, value: bytes! / 1e6, unit: 'MB' })
    const mb = (bytes: number | undefined): string => `${Math.round(bytes! / 1e6)} MB`
    this.#bench.note(`The budgets were ${mb(stateBudget)} for the state and ${mb(usageBudget)} for usage.`)
  }

  async #end(): Promise<void> {
    const { servers } = this.#cluster
    await this.#step("a month's end", async (url) => {
      const atMs = Date.now() + MONTH_MS
      await Promise.all(servers.map((server) => server.setDate(atMs)))
      // The members compare their clocks before they date a take.
      await until('the new date', () =>
        this.#take(url, 1).then(
          () => true,
          () => false,
        ),
      )
      await this.#take(url, Math.ceil(TAKES / 3 / this.#bench.shrink))
    })
    await this.#step('perKey off and on', async () => {
      await this.#client.setQuota(QUOTA, { perKey: false, rates: ['1/s'], allowances: [], plans: {} })
      await this.#client.setQuota(QUOTA, { ...SPEC, rates: [] })
    })
    await this.#step('delete, create again and sweep', async () => {
      const leader = await this.#cluster.leader()
      await this.#client.deleteQuota(QUOTA, { keepUsage: false })
      await this.#client.setQuota(QUOTA, SPEC)
      let longestMs = 0
      await until('the sweep', async () => {
        const gauges = ['leasehold_usage_keys', 'leasehold_state_bytes', 'leasehold_loop_stall_seconds']
        const [keys, bytes, stall] = await leader.metrics(gauges)
        longestMs = Math.max(longestMs, stall! * 1_000)
        return keys === 0 && bytes! < MIB
      })
      return longestMs
    })
  }
}

async function measure(bench: Bench, count: number): Promise<Figure[]> {
  const cluster = await bench.startCluster([], true)
  const folder = await mkdtemp(join(bench.parent, 'subscribers-'))
  const client = createClient({ endpoints: [(await cluster.leader()).url], name: 'bench-subscribers' })
  const trial = new Trial(bench, cluster, count, client)
  try {
    await trial.run(folder)
  } finally {
    await client.close()
    await cluster.close()
    await rm(folder, { recursive: true })
  }
  const { figures, steps } = trial
  const elections = steps.reduce((sum, step) => sum + step.elections, 0)
  for (const step of steps) if (step.elections > 0) bench.note(`With ${count}, "${step.name}" had an election.`)
  return [
    ...figures,
    ...steps.map(({ name, seconds }): Figure => ({ name: `${name}: time`, value: seconds, unit: 's' })),
    ...steps.map(({ name, stallMs }): Figure => ({ name: `${name}: longest stall`, value: stallMs, unit: 'ms' })),
    { name: 'elections', value: elections, unit: '', target: { sense: 'at most', times: 0, of: 'absolute' } },
  ]
}

export const subscribers: Scenario = {
  name: 'subscribers',
  about: 'a million keys with a plan and an anchor, compared with a thousand',
  repeats: 1,
  members: 3,
  async run(bench) {
    if (bench.members === 1) throw new RangeError('subscribers needs followers: use --members 3')
    const counts = [FEW, bench.count ?? MANY].map((count) => Math.ceil(count / bench.shrink))
    const [few, many] = [await measure(bench, counts[0]!), await measure(bench, counts[1]!)]
    bench.note(
      'Keys are UUIDs, with two plans and 31 anchors. Two members run until the third catches up. Memory is that of a follower, and CPU time includes all threads. A restart is that of a follower, until it is ready; its stall is that of the others.',
    )
    return few.flatMap((figure, at) =>
      [figure, many[at]!].map((one, size) => ({ ...one, name: `${one.name}, ${counts[size]} subscribers` })),
    )
  },
}

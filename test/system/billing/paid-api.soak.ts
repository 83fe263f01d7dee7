/** The manual's invoice query equals the calls that a paid API has served, while its processes, members and database fail. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '@leasehold/client'
import t, { type Test } from '#tap'
import { sourceOf } from '../../docs/tour/programs.js'
import { pythonMissing } from '../../python/python.js'
import { Members, untilLinked } from '../../server/member/postgres/members.js'
import { postgresMissing, RealPostgres } from '../../support/postgres/index.js'
import { scratch } from '../../support/process.js'
import { seededDraw } from '../../support/random.js'
import { SEED } from '../../support/seed.js'
import { freePorts } from '../../support/system/ports.js'
import { HANG_MS, waitFor } from '../../support/until.js'
import { WallClock } from '../chaos/wall-clock.js'
import { PaidApi, type PaidCall } from './paid-api.js'

const FAULTS = 30
const CALLERS = 6
const KEYS = ['a', 'b', 'c', 'd', 'e']
/** The last is misspelled. */
const PLANS = ['', '', 'pro', 'pro', 'pro', 'por']
const STATUSES = [200, 200, 200, 200, 404, 500]
/** The invoice query lists a month an hour after its end, so the calls are served in the past. */
const SHIFT_MS = -2 * 3_600_000
const LIMITS = { allowances: ['100000000/month'] } as const

/** Calls by `KEY/PLAN`. */
type Counts = Record<string, number>

const sumOf = (counts: Counts): number => Object.values(counts).reduce((sum, count) => sum + count, 0)

function add(counts: Counts, line: string, calls = 1): void {
  counts[line] = (counts[line] ?? 0) + calls
}

/** Returns what was served, what the invoices say, and the calls that reached a process and were not served. */
async function runBusiness(t: Test, signal: NodeJS.Signals): Promise<Record<'served' | 'billed' | 'unserved', Counts>> {
  const draw = seededDraw(SEED)
  const pick = <T>(values: readonly T[]): T => values[Math.floor(draw() * values.length)]!
  const postgres = await RealPostgres.start(t)
  await postgres.admin(`CREATE SCHEMA leasehold_reports AUTHORIZATION ${postgres.user}`)
  const cluster = new Members(t, postgres.url, 'leasehold')
  const sites = (await freePorts(2)).map((port) => ({ listen: `127.0.0.1:${port}`, data: cluster.newDirectory() }))
  const startMember = (at: number, clock?: WallClock) =>
    cluster.start(['--listen', sites[at]!.listen], sites[at]!.data, clock)
  const past = new WallClock(join(scratch(t), 'clock'), SHIFT_MS)
  const members = await Promise.all(sites.map((_, at) => startMember(at, past)))
  await untilLinked(...members)
  const endpoints = members.map(({ url }) => url)
  const client = createClient({ endpoints, timeout: HANG_MS })
  t.teardown(() => client.close())
  await client.setQuota('api', { perKey: true, ...LIMITS, plans: { pro: LIMITS } })

  const [served, unserved]: [Counts, Counts] = [{}, {}]
  const startApi = (language: 'node' | 'python') => PaidApi.start(language, endpoints, (line) => add(served, line))
  const apis = await Promise.all([startApi('node'), startApi('python')])
  t.teardown(() => Promise.all(apis.map((api) => api.end('SIGKILL'))))
  let isOpen = true
  const callers = Array.from({ length: CALLERS }, async () => {
    for (; isOpen; await sleep(10)) {
      const call: PaidCall = { key: pick(KEYS), plan: pick(PLANS), status: pick(STATUSES) }
      if ((await pick(apis).call(call)) !== 200) add(unserved, `${call.key}/${call.plan}`)
    }
  })

  const ended: Promise<number | null>[] = []
  const replaceApi = async (at = pick([0, 1])): Promise<void> => {
    const old = apis[at]!
    apis[at] = await startApi(old.language)
    ended.push(old.end(signal))
  }
  const faults = [
    replaceApi,
    async (at = pick([0, 1])): Promise<void> => {
      await members[at]!.end('SIGKILL')
      await replaceApi()
      members[at] = await startMember(at, past)
    },
    async (): Promise<void> => {
      await postgres.crash()
      await replaceApi()
      await sleep(2_000 * draw())
      await postgres.restart()
    },
  ]
  for (let fault = 0; fault < FAULTS; fault++) {
    await sleep(2_000 * draw())
    await pick(faults)()
    await untilLinked(...members)
  }
  isOpen = false
  await Promise.all(callers)
  t.same(await Promise.all(apis.map((api) => api.end('SIGTERM'))), [0, 0], 'the last processes lose nothing')
  t.same(new Set(await Promise.all(ended)), new Set([signal === 'SIGTERM' ? 0 : null]), 'the exit codes of the others')

  for (const key of KEYS) await client.subscribe('api', key, { plan: null, idempotencyKey: key })
  for (const at of sites.keys()) {
    await members[at]!.end('SIGTERM')
    members[at] = await startMember(at)
  }
  const query = sourceOf('docs/use/plans.md', 'sql')
  const rows = await waitFor('the months have ended', async () => {
    const rows = await postgres.admin(query)
    return rows.length > 0 && rows
  })
  const billed: Counts = {}
  for (const { key, plan, tokens } of rows) add(billed, `${key}/${plan}`, Number(tokens))
  t.comment(`${signal}: ${sumOf(served)} calls served, ${sumOf(billed)} billed, ${sumOf(unserved)} not served`)
  t.ok(sumOf(served) > 0)
  return { served, billed, unserved }
}

const skip = postgresMissing ?? pythonMissing()

t.test('if the processes of the API are stopped, the invoices equal what was served', { skip }, async (t) => {
  const { served, billed } = await runBusiness(t, 'SIGTERM')
  t.same(billed, served)
})

t.test('if they are killed, only the refunds that they had not sent are missing', { skip }, async (t) => {
  const { served, billed, unserved } = await runBusiness(t, 'SIGKILL')
  t.same(Object.keys(billed).sort(), Object.keys(served).sort())
  for (const [line, calls] of Object.entries(served))
    t.ok(calls <= billed[line]! && billed[line]! < calls + unserved[line]!, `${line}: ${calls}, ${billed[line]}`)
})

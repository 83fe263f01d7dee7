/** The manual's roles, invoice query and dump, as printed, with a real member on a real PostgreSQL. */
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { postgresMissing } from '../../support/postgres/index.js'
import { waitFor } from '../../support/until.js'
import { shiftToEndOfMonth, WallClock } from '../../system/chaos/wall-clock.js'
import { blocksOf } from './blocks.js'
import { startDatabase } from './database.js'
import { ROOT } from './pages.js'
import { sourceOf } from './programs.js'
import { Terminal } from './terminal.js'
import { createWorkspace, kill, opensslMissing, startServer } from './walk.js'

const skip = postgresMissing ?? opensslMissing()
const DAY_MS = 86_400_000
const PAGE = readFileSync(join(ROOT, 'docs/appendix/postgres.md'), 'utf8')
const recipe = (role: string): string => blocksOf(PAGE).find(({ text }) => text.includes(`CREATE ROLE ${role} `))!.text

t.test('a bill can be read with SQL', { skip }, async (t) => {
  const { folder, env } = await createWorkspace()
  t.teardown(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }))
  const { host, ADMIN_URL } = await startDatabase(t, folder)
  const urlOf = (role: string, secret: string) => `postgres://${role}:$(cat ${secret})@${host}/app?sslmode=require`
  const READER = urlOf('leasehold_reader', 'reader.secret')
  const terminal = new Terminal(folder, { ...env, ADMIN_URL })
  t.teardown(() => terminal.close())
  const sh = async (block: string): Promise<string> => {
    const { code, output } = await terminal.run(block)
    if (code !== 0) throw new Error(`${block} exited with ${code}: ${output}`)
    return output.trim()
  }
  const psql = (url: string, sql: string) => `psql "${url}" -qAt -v ON_ERROR_STOP=1 <<'EOF'\n${sql}\nEOF`
  const serve = async (shiftMs: number) => {
    const clock = new WallClock(join(folder, 'clock'), shiftMs)
    const shifted = { ...env, ...clock.env, NODE_OPTIONS: [env.NODE_OPTIONS, ...clock.nodeFlags].join(' ') }
    const command = `leasehold serve --postgres "${urlOf('leasehold', 'postgres.secret')}" --peer-listen 127.0.0.1:0`
    const server = await startServer(command, folder, shifted)
    t.teardown(() => kill(server))
    await waitFor('the member is ready', async () => (await fetch(`${env.LEASEHOLD_URL}/readyz`)).ok)
    return server
  }
  const invoices = () => sh(psql(READER, sourceOf('docs/use/plans.md', 'sql')))

  await sh(recipe('leasehold'))
  await sh(recipe('leasehold_reader'))
  // `complete_until` never passes the database's clock, so the month must have ended in real time.
  const lastDayMs = shiftToEndOfMonth(DAY_MS)
  const lastDay = new Date(Date.now() + lastDayMs)
  const shiftMs = Date.UTC(lastDay.getUTCFullYear(), lastDay.getUTCMonth() - 1) - DAY_MS - Date.now()
  const first = await serve(shiftMs)
  await sh('leasehold quota set api --per-key --allowance 1000/month --plan-allowance pro=9000/month')
  await sh('leasehold quota take api --key acme --cost 100 && leasehold quota take api --key acme --cost 7 --plan pro')
  const sum = psql(READER, 'SELECT sum(billable) FROM leasehold_reports.usage')
  await waitFor('the table has the takes', async () => (await terminal.run(sum)).output.trim() === '107')
  t.equal(await invoices(), '', 'a month that has not ended is not billed')
  t.notMatch(await sh('leasehold status'), /USAGE_TABLE/)

  await kill(first)
  await serve(shiftMs + 2 * DAY_MS)
  const billed = await waitFor('the month is billed', async () => (await invoices()) || false)
  t.match(billed.split('\n'), [/^api\|acme\|.*\|\|100$/, /^api\|acme\|.*\|pro\|7$/])

  await t.test('the reader can do nothing else', async (t) => {
    for (const sql of [
      'SELECT FROM leasehold.leasehold_keys',
      'LOCK leasehold.leasehold_keys IN ACCESS SHARE MODE',
      'LOCK leasehold_reports.usage IN SHARE MODE',
      'SELECT FROM leasehold_reports.writer FOR SHARE',
      'DELETE FROM leasehold_reports.usage',
      'CREATE TABLE leasehold_reports.own ()',
      'SET ROLE leasehold',
    ])
      t.match((await terminal.run(psql(READER, `BEGIN; ${sql}`))).output, /permission denied/, sql)
    const timeouts = 'SHOW statement_timeout; SHOW idle_in_transaction_session_timeout'
    t.equal(await sh(psql(READER, timeouts)), '5min\n1min')
  })

  await t.test("the application's dump has the tables, once its role may read them", async (t) => {
    const [exclusion] = /--exclude-schema=[^`]+/.exec(PAGE)!
    const [grant] = /GRANT leasehold_reader TO [^`]+/.exec(PAGE)!
    await sh(`echo a > app.secret; ${psql(ADMIN_URL, `CREATE ROLE app LOGIN PASSWORD 'a'`)}`)
    const dump = `pg_dump ${exclusion} "${urlOf('app', 'app.secret')}"`
    t.match((await terminal.run(dump)).output, /permission denied/)
    await sh(psql(ADMIN_URL, grant))
    t.match(await sh(dump), /^api\tacme\tpro\t/m)
    t.notMatch(await sh(dump), /leasehold_keys/)
  })

  await t.test('without the schema, the member serves, and status prints the SQL that creates it', async (t) => {
    await sh(psql(ADMIN_URL, 'DROP SCHEMA leasehold_reports CASCADE'))
    await sh('leasehold quota take api --key acme')
    const printed = async () =>
      /run: (CREATE SCHEMA [^;]+;).*NO_SCHEMA/.exec(await sh('leasehold status'))?.[1] ?? false
    await sh(psql(ADMIN_URL, await waitFor('status has the SQL', printed)))
    await waitFor('the warning ends', async () => !(await printed()))
    const total = psql(ADMIN_URL, 'SELECT sum(billable) FROM leasehold_reports.usage')
    await waitFor('the table is filled again', async () => (await terminal.run(total)).output.trim() === '108')
    await sh(psql(ADMIN_URL, 'DROP ROLE leasehold_reader'))
    await sh(recipe('leasehold_reader'))
    t.equal(await invoices(), billed, "the reader's recipe also covers tables that exist")
  })

  await t.test('without a monthly quota, the schema is not missed, even after an erase', async (t) => {
    await sh(psql(ADMIN_URL, 'DROP SCHEMA leasehold_reports CASCADE'))
    await sh('leasehold quota take api --key acme')
    const isMissed = async () => (await sh('leasehold status')).includes('USAGE_TABLE')
    await waitFor('the schema is missed', isMissed)
    await sh('leasehold quota delete api --erase-usage')
    await t.resolves(waitFor('the warning ends', async () => !(await isMissed())))
  })
})

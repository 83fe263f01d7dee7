/**
 * The outbox recipe's workers on PostgreSQL, with the recipe's own timeouts, while their work fails in each common way.
 * It prints the longest delay of a row, and what the cluster shows.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { partitionOf } from '@leasehold/client'
import t, { type Test } from '#tap'
import { modulesMissing } from '../../docs/tour/programs.js'
import { serverMissing } from './databases.js'
import { Outbox, type Worker } from './outbox.js'

const COUNT = 8
const TTL_S = 10
const FAULT_MS = 60_000
/** The longest backoff, and the time to work off the backlog. */
const RECOVERY_S = 36
const POISON = 'customer-3'

const TIMES = `
ALTER TABLE outbox ADD created TIMESTAMPTZ DEFAULT clock_timestamp(), ADD marked TIMESTAMPTZ;
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.marked = clock_timestamp(); RETURN NEW; END $$;
CREATE TRIGGER mark BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION mark()`
const OF_WORKERS = "FROM pg_stat_activity WHERE usename ~ '^(js|python)_'"

interface Event {
  /** Starts the fault, and returns what ends it. */
  begin(outbox: Outbox, workers: readonly Worker[]): Promise<() => unknown>
  /** The error that the failing group must show, or null if it must not be failing. */
  readonly error: RegExp | null
  /** The longest delay of a row that the fault itself does not block. */
  readonly delayS?: number
  readonly blocked?: string
  readonly forMs?: number
}

const start = (outbox: Outbox, language: 'js' | 'python'): Promise<Worker> =>
  outbox.start(language, COUNT, 'as printed')

async function setLogin({ db }: Outbox, workers: readonly Worker[], login: 'LOGIN' | 'NOLOGIN'): Promise<void> {
  for (const { name } of workers) {
    await db.run(`ALTER USER ${name} ${login}`)
    if (login === 'NOLOGIN') await db.run(`SELECT pg_terminate_backend(pid) ${OF_WORKERS} AND usename = $1`, [name])
  }
}

const brokenWorker = (language: 'js' | 'python'): Event => ({
  async begin(outbox) {
    const worker = await start(outbox, language)
    await setLogin(outbox, [worker], 'NOLOGIN')
    return () => setLogin(outbox, [worker], 'LOGIN')
  },
  error: /28000/,
  delayS: TTL_S,
})

const EVENTS: Readonly<Record<string, Event>> = {
  'a Node.js worker cannot log in': brokenWorker('js'),
  'a Python worker cannot log in': brokenWorker('python'),
  'a worker keeps crashing': {
    async begin(outbox) {
      let isCrashing = true
      const crashes = (async () => {
        while (isCrashing) {
          const { child } = await start(outbox, 'js')
          await sleep(2_000)
          child.kill('SIGKILL')
        }
      })()
      return async () => {
        isCrashing = false
        await crashes
      }
    },
    error: /expired/,
    delayS: 3 * TTL_S,
    // Its first crashes count once. It joins again ten TTLs after them.
    forMs: 150_000,
  },
  'a row always fails, with an error that makes no dead letter': {
    async begin({ db }) {
      await db.run(`CREATE FUNCTION poison() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'poison'; END $$;
        CREATE TRIGGER poison BEFORE INSERT ON accounts FOR EACH ROW WHEN (NEW.key = '${POISON}') EXECUTE FUNCTION poison()`)
      return () => db.run('DROP TRIGGER poison ON accounts')
    },
    error: /P0001/,
    delayS: TTL_S / 2,
    blocked: `hash % ${COUNT} = ${partitionOf(POISON, COUNT)}`,
  },
  'the database rejects every worker': {
    async begin(outbox, workers) {
      await setLogin(outbox, workers, 'NOLOGIN')
      return () => setLogin(outbox, workers, 'LOGIN')
    },
    error: /28000/,
  },
  'connections are dropped': {
    async begin({ db }) {
      await db.run(`SELECT pg_terminate_backend(pid) ${OF_WORKERS}`)
      return async () => {}
    },
    error: null,
    delayS: TTL_S,
  },
  'a table is locked': {
    async begin(outbox) {
      const migration = await outbox.connect()
      await migration.run('BEGIN; LOCK TABLE accounts')
      return () => migration.close()
    },
    error: /./,
  },
}

async function measure(
  t: Test,
  outbox: Outbox,
  { begin, error, delayS, blocked = 'false', forMs = FAULT_MS }: Event,
): Promise<void> {
  const numberOf = async (sql: string): Promise<number> => Number(Object.values((await outbox.db.rows(sql))[0]!)[0])
  const now = () => numberOf('SELECT extract(epoch FROM clock_timestamp())')
  const workers = [await start(outbox, 'js'), await start(outbox, 'python')]
  await outbox.waitForProgress(...workers)
  const fromS = await now()
  const end = await begin(outbox, workers)
  let connections = 0
  for (let ms = 0; ms < forMs; ms += 500) {
    await sleep(500)
    connections = Math.max(connections, await numberOf(`SELECT count(*) ${OF_WORKERS}`))
  }
  const job = (await (await fetch(`${outbox.url}/v1/jobs/outbox`)).json()) as {
    failing: boolean
    lastError: { error: string }
  }
  await end()
  const endS = await now()
  await outbox.waitForProgress()
  const longest = (what: string, where: string) =>
    numberOf(
      `SELECT coalesce(max(${what}), 0) FROM outbox WHERE done AND created > to_timestamp(${fromS}) AND ${where}`,
    )
  const rowS = await longest('extract(epoch FROM marked - created)', `NOT (${blocked})`)
  const recoveryS = await longest(`extract(epoch FROM marked) - ${endS}`, `created < to_timestamp(${endS})`)
  t.comment(
    `longest delay ${rowS.toFixed(1)} s; caught up ${recoveryS.toFixed(1)} s after the end; at most ${connections} connections; ` +
      `${job.failing ? 'failing' : 'not failing'}: ${JSON.stringify(job.lastError)}`,
  )
  t.equal(job.failing, error !== null)
  if (error !== null) t.match(job.lastError.error, error)
  if (delayS !== undefined) t.ok(rowS <= delayS, 'the other rows keep moving')
  t.ok(recoveryS <= RECOVERY_S, 'everything runs again without a restart')
  t.ok(connections <= 4 * COUNT, 'connections stay bounded')
}

const skip = serverMissing('initdb') ?? modulesMissing('sqlalchemy', 'pg8000')

for (const [name, event] of Object.entries(EVENTS)) {
  t.test(name, { skip }, async (t) => {
    const outbox = await Outbox.create(t)
    await outbox.db.run(TIMES)
    await outbox.produceDuring(() => measure(t, outbox, event))
  })
}

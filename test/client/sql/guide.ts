/** Runs the guide's examples for `pg`, `mysql2`, Kysely and SQLAlchemy, as printed, on real databases. */
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { promisify } from 'node:util'
import type { Test } from '#tap'
import { blocksOf } from '../../docs/tour/blocks.js'
import { type Language, modulesMissing, sourceOf, startProgram } from '../../docs/tour/programs.js'
import { exitOf } from '../../docs/tour/recipes.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import type { Database } from './databases.js'

type SetState = (client: unknown, id: number, state: string, token: number) => Promise<void>

const require = createRequire(import.meta.url)
const PAGE = 'examples/fencing-a-database.md'
const EXAMPLES = blocksOf(readFileSync(new URL(`../../../../${PAGE}`, import.meta.url), 'utf8'))
const LAST = Number.MAX_SAFE_INTEGER

/** Job 1 starts without a token, and job 2 does not exist. The third write changes nothing, and must still count. */
const WRITES: readonly (readonly [id: number, state: string, token: number, accepted: boolean])[] = [
  [1, 'first', 9, true],
  [1, 'second', 10, true],
  [1, 'second', 10, true],
  [1, 'stale', 9, false],
  [2, 'missing', 10, false],
  [1, 'last', LAST, true],
  [1, 'stale', LAST - 1, false],
]
const EXPECTED = { accepted: WRITES.map((write) => write[3]), row: `last ${LAST}` }

const PYTHON_DRIVER = `
import json, sys

engine = create_engine(sys.argv[1])
Base.metadata.drop_all(engine)
Base.metadata.create_all(engine)
with Session(engine) as session, session.begin():
    session.add(Job(id=1, state="new"))
accepted = []
for job_id, state, token, _ in json.loads(sys.argv[2]):
    with Session(engine) as session, session.begin():
        try:
            set_state(session, job_id, state, token)
            accepted.append(True)
        except RuntimeError:
            accepted.append(False)
with Session(engine) as session:
    job = session.get(Job, 1)
    print(json.dumps({"accepted": accepted, "row": f"{job.state} {job.fencing_token}"}))
`

/** The example that defines `name`, without the lines that use a Leasehold client. */
function exampleOf(name: string): string {
  const { text } = EXAMPLES.find(({ text }) => text.includes(`${name}(`))!
  return text.split(/^(?:const leasehold =|with Client)/m)[0]!.replace(/^from leasehold .*\n/m, '')
}

async function importExample(name: string): Promise<SetState> {
  const source = exampleOf(name).replaceAll(/(?<= from ')[^']+/g, (module) => import.meta.resolve(module))
  return (await import(`data:text/javascript,${encodeURIComponent(source)}`))[name]
}

const sqlAlchemyUrl = ({ kind, path }: Database): string =>
  ({
    postgres: `postgresql+pg8000://test@/postgres?unix_sock=${path}/.s.PGSQL.5432`,
    mysql: `mysql+pymysql://test@/fence?unix_socket=${path}`,
    sqlite: `sqlite:///${path}`,
  })[kind]

const sqlAlchemyMissing = () => modulesMissing('sqlalchemy', 'pg8000', 'pymysql')

/** Runs the schema change and the whole programs, with a Leasehold server. */
export async function checkPrograms(t: Test, database: Database): Promise<void> {
  const cluster = new ProcessCluster(t)
  const LEASEHOLD_URL = cluster.url(await cluster.serve('n1'))
  const db = await database.connect()
  t.teardown(() => db.close())
  const urls = { js: `postgresql://test@/postgres?host=${database.path}`, python: sqlAlchemyUrl(database) }
  const languages: Language[] = database.kind === 'postgres' ? ['js', 'python'] : ['python']
  for (const language of languages)
    await t.test(language, { skip: language === 'python' && sqlAlchemyMissing() }, async (t) => {
      await db.run('DROP TABLE IF EXISTS jobs')
      await db.run('CREATE TABLE jobs (id INTEGER PRIMARY KEY, state TEXT)')
      await db.run("INSERT INTO jobs VALUES (1, 'new')")
      await db.run(sourceOf(PAGE, 'sql'))
      const start = () =>
        startProgram(t, language, sourceOf(PAGE, language), { LEASEHOLD_URL, DATABASE_URL: urls[language] })
      const fencedRows = () => db.rows('SELECT state FROM jobs WHERE fencing_token > 0')
      t.equal(await exitOf(start()), 0)
      t.same(await fencedRows(), [{ state: 'done' }])

      await db.run(`UPDATE jobs SET state = 'newer', fencing_token = ${LAST}`)
      const stale = start()
      t.equal(await exitOf(stale), 1)
      t.match(stale.output(), /Error: job 1 is missing, or has a newer holder/)
      t.same(await fencedRows(), [{ state: 'newer' }])
    })
}

export async function checkSqlAlchemy(t: Test, database: Database): Promise<void> {
  const url = sqlAlchemyUrl(database)
  const skip = sqlAlchemyMissing()
  await t.test("the guide's SQLAlchemy example", { skip }, async (t) => {
    const program = `${exampleOf('set_state')}\n${PYTHON_DRIVER}`
    const { stdout } = await promisify(execFile)('python3', ['-c', program, url, JSON.stringify(WRITES)])
    t.same(JSON.parse(stdout), EXPECTED)
  })
}

export async function checkNodeExamples(t: Test, { kind, path, connect }: Database): Promise<void> {
  const { Kysely, MysqlDialect, PostgresDialect } = require('kysely')
  const pool =
    kind === 'postgres'
      ? new (require('pg').Pool)({ host: path, port: 5432, user: 'test', database: 'postgres', ssl: false })
      : require('mysql2').createPool({ socketPath: path, database: 'fence' })
  const db = new Kysely({ dialect: new (kind === 'postgres' ? PostgresDialect : MysqlDialect)({ pool }) })
  const observer = await connect()
  t.teardown(() => Promise.all([db.destroy(), observer.close()]))
  await observer.run('DROP TABLE IF EXISTS jobs')
  await observer.run('CREATE TABLE jobs (id INTEGER PRIMARY KEY, state TEXT, fencing_token BIGINT)')
  const clients = {
    setStateWithKysely: db,
    ...(kind === 'postgres' ? { setState: pool } : { setStateWithMysql: pool.promise() }),
  }
  for (const [name, client] of Object.entries(clients)) {
    const setState = await importExample(name)
    await observer.run('DELETE FROM jobs')
    await observer.run('INSERT INTO jobs (id) VALUES (1)')
    const accepted: unknown[] = []
    for (const [id, state, token] of WRITES) {
      const error = await setState(client, id, state, token).catch((error: Error) => error)
      accepted.push(error === undefined || (/has a newer holder/.test(error.message) ? false : error))
    }
    const [row] = await observer.rows('SELECT * FROM jobs')
    t.same({ accepted, row: `${row!.state} ${row!.fencing_token}` }, EXPECTED, name)
  }
}

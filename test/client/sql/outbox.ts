/** The outbox recipe on a real database, with a producer, the recipe's workers and a log of their effects. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from '#tap'
import { type Language, type Program, sourceOf, startProgram } from '../../docs/tour/programs.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'
import { type Connection, type Database, startPostgres } from './databases.js'

const RECIPE = 'examples/outbox.md'
const SHORT_TTL = {
  js: { 'count: COUNT': "count: COUNT, ttl: '3s', renewFor: '5m'" },
  python: { 'count=COUNT': 'count=COUNT, ttl="3s", renew_for="5m"' },
}
export const KEYS = ['', 'zoë', '顧客', '🙂', 'a\\b', ...Array.from({ length: 15 }, (_, at) => `customer-${at}`)]

/** Logs each change of a balance. The advisory lock lets the test stop a worker between an effect and its mark. */
const EFFECTS = `
CREATE TABLE effects (id SERIAL, key TEXT, amount BIGINT, token BIGINT, worker TEXT);
CREATE FUNCTION log_effect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO effects VALUES (DEFAULT, NEW.key, NEW.balance - coalesce(OLD.balance, 0), NEW.fencing_token, user);
  PERFORM pg_advisory_xact_lock_shared(hashtext(user));
  RETURN NULL;
END $$;
CREATE TRIGGER log AFTER INSERT OR UPDATE ON accounts FOR EACH ROW WHEN (user <> 'test') EXECUTE FUNCTION log_effect()`

export interface Worker extends Program {
  /** Its database user. */
  readonly name: string
}

export class Outbox {
  readonly db: Connection
  readonly url: string
  readonly #t: Test
  readonly #database: Database
  #workers = 0
  #amount = 0

  private constructor(t: Test, database: Database, db: Connection, url: string) {
    this.#t = t
    this.#database = database
    this.db = db
    this.url = url
  }

  static async create(t: Test): Promise<Outbox> {
    const cluster = new ProcessCluster(t)
    const [leader, database] = await Promise.all([cluster.serve('n1'), startPostgres(t)])
    const db = await database.connect()
    t.teardown(() => db.close())
    await db.run(sourceOf(RECIPE, 'sql') + EFFECTS)
    return new Outbox(t, database, db, cluster.url(leader))
  }

  connect(): Promise<Connection> {
    return this.#database.connect()
  }

  /** Inserts rows, each with its own amount, while `scenario` runs. */
  async produceDuring<T>(scenario: () => Promise<T>): Promise<T> {
    const db = await this.#database.connect()
    let producing = true
    const produce = async (): Promise<void> => {
      while (producing) {
        const amount = ++this.#amount
        await db.run('INSERT INTO outbox (key, amount) VALUES ($1, $2)', [KEYS[amount % KEYS.length]!, amount])
        await sleep(20)
      }
      await db.close()
    }
    const produced = produce()
    try {
      return await scenario()
    } finally {
      producing = false
      await produced
    }
  }

  /** Changes only the count of the recipe's program, and by default two timeouts. */
  async start(language: Language, count: number, timeouts: 'short' | 'as printed' = 'short'): Promise<Worker> {
    const name = `${language}_${++this.#workers}`
    await this.db.run(`CREATE USER ${name} SUPERUSER`)
    const { path } = this.#database
    const DATABASE_URL = {
      js: `postgresql://${name}@/postgres?host=${path}`,
      python: `postgresql+pg8000://${name}@/postgres?unix_sock=${path}/.s.PGSQL.5432`,
    }[language]
    const source = sourceOf(RECIPE, language, {
      ...(timeouts === 'short' && { ...SHORT_TTL[language], "'5s'": "'2s'" }),
      'COUNT = 8': `COUNT = ${count}`,
    })
    return { name, ...startProgram(this.#t, language, source, { DATABASE_URL, LEASEHOLD_URL: this.url }) }
  }

  /** Inserts a row, and runs `fault` while the worker has an uncommitted effect. */
  async inTransaction<T>(worker: Worker, fault: () => T | Promise<T>): Promise<T> {
    await this.db.run('SELECT pg_advisory_lock(hashtext($1))', [worker.name])
    await this.db.run("INSERT INTO outbox (key, amount) VALUES ('extra', $1)", [++this.#amount])
    await this.waitForLock(worker, 'advisory')
    const result = await fault()
    await this.db.run('SELECT pg_advisory_unlock_all()')
    return result
  }

  /** Waits until the worker is blocked by `inTransaction`, or by another transaction's row lock. */
  async waitForLock({ name }: Worker, lock: 'advisory' | 'transactionid'): Promise<void> {
    const waiting = 'SELECT FROM pg_stat_activity WHERE usename = $1 AND wait_event = $2'
    await waitFor(`${name} waits for a lock (${lock})`, () => this.db.run(waiting, [name, lock]))
  }

  /** Waits until every row so far is marked, and each of these workers has committed a new effect. */
  async waitForProgress(...workers: Worker[]): Promise<void> {
    const row = await this.#lastId('outbox')
    const effect = await this.#lastId('effects')
    const pending = 'SELECT FROM outbox WHERE NOT done AND id <= $1'
    await waitFor(`rows up to ${row} are done`, async () => (await this.db.run(pending, [row])) === 0)
    for (const { name } of workers)
      await waitFor(`${name} works`, () =>
        this.db.run('SELECT FROM effects WHERE worker = $1 AND id > $2', [name, effect]),
      )
  }

  async #lastId(table: string): Promise<number> {
    return Number((await this.db.rows(`SELECT max(id) FROM ${table}`))[0]!.max)
  }
}

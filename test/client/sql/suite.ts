/** What the SQL fence guarantees on every database. Each holder has its own connection. */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { type SqlStatement, sqlFence } from '@leasehold/client/fence'
import type { Test } from 'tap'
import type { Connection, Database } from './databases.js'

const GUIDE = new URL('../../../../examples/fencing-a-database.md', import.meta.url)
const key = { id: 'job', slot: 0 }

/** Returns whether the write was accepted. */
async function write(connection: Connection, { text, values }: SqlStatement): Promise<boolean> {
  try {
    return (await connection.run(text, values)) > 0
  } catch (error) {
    if ((error as { code?: string }).code === 'ER_SUBQUERY_NO_1_ROW') return false
    throw error
  }
}

async function expectWrites(t: Test, holder: Connection, steps: [SqlStatement, accepted: boolean][]): Promise<void> {
  for (const [statement, accepted] of steps)
    t.equal(await write(holder, statement), accepted, `${statement.text.slice(0, 6)} ${statement.values}`.slice(0, 80))
}

/** Creates the table, which is emptied before each subtest, and connects four holders. */
async function createFixture(t: Test, database: Database) {
  const holders = await Promise.all([1, 2, 3, 4].map(database.connect))
  const [one, other, observer] = holders as [Connection, Connection, Connection, Connection]
  t.teardown(() => Promise.all(holders.map((holder) => holder.close())))
  await one.run('DROP TABLE IF EXISTS jobs')
  await one.run(`CREATE TABLE jobs (id ${database.nameType} NOT NULL, slot INTEGER NOT NULL, state TEXT, done BOOLEAN,
    serial INTEGER UNIQUE, removed BOOLEAN, fencing_token BIGINT, PRIMARY KEY (id, slot))`)
  // SQLite cannot load a new schema while another connection holds the lock.
  for (const holder of holders) await holder.rows('SELECT * FROM jobs')
  t.beforeEach(() => one.run('DELETE FROM jobs'))
  const table = { ...database.options, table: 'jobs', key: ['id', 'slot'], removedColumn: null }
  const [jobs, soft] = [sqlFence(table), sqlFence({ ...table, removedColumn: 'removed' })]
  /** The state and fencing token of the matching rows. */
  const stored = async (where = 'TRUE') =>
    (await observer.rows(`SELECT * FROM jobs WHERE ${where} ORDER BY fencing_token`)).map(
      (row) => `${row.state} ${row.fencing_token}`,
    )
  return { database, holders, one, other, observer, table, jobs, soft, stored }
}

type Fixture = Awaited<ReturnType<typeof createFixture>>

export async function checkSqlFence(t: Test, database: Database): Promise<void> {
  const fixture = await createFixture(t, database)
  await checkStatements(t, fixture)
  for (const begin of [[], ...database.transactions]) await checkRaces(t, fixture, begin)
}

async function checkStatements(t: Test, { one, table, jobs, soft, stored }: Fixture): Promise<void> {
  for (const token of [10, 2 ** 31, 2 ** 32, Number.MAX_SAFE_INTEGER])
    await t.test(`token ${token} fences the one before it, and never itself`, async (t) => {
      await expectWrites(t, one, [
        [jobs.update(key, { state: 'missing' }, token), false],
        [jobs.upsert(key, { state: 'old' }, token - 1), true],
        [jobs.update(key, { state: 'new' }, token), true],
        [jobs.update(key, { state: 'new' }, token), true],
        [jobs.upsert(key, { state: 'new' }, token), true],
        [jobs.update(key, {}, token), true],
        [jobs.update(key, { state: 'stale' }, token - 1), false],
        [jobs.upsert(key, { state: 'stale' }, token - 1), false],
        [jobs.remove(key, token - 1), false],
      ])
      t.strictSame(await stored(), [`new ${token}`])
      await expectWrites(t, one, [
        [jobs.remove(key, token), true],
        [jobs.remove(key, token), false],
      ])
    })

  await t.test("the guide's statement and a custom one fence a row that had no token", async (t) => {
    const numbered = jobs.predicate(1).text.includes('$')
    let count = 0
    const guide = /^UPDATE jobs .*/m.exec(readFileSync(GUIDE, 'utf8'))![0]
    const text = numbered ? guide.replaceAll('?', () => `$${++count}`) : guide
    const byGuide = (token: number) => ({ text, values: ['guide', token, 'job', token] })
    const custom = (token: number) => {
      const { text, values } = jobs.predicate(token, 2)
      return {
        text: `UPDATE jobs SET fencing_token = ${numbered ? '$1' : '?'} WHERE ${text}`,
        values: [token, ...values],
      }
    }
    for (const fenced of [byGuide, custom, (token: number) => jobs.upsert(key, {}, token)]) {
      await one.run('DELETE FROM jobs')
      await one.run("INSERT INTO jobs (id, slot) VALUES ('job', 0)")
      await expectWrites(t, one, [
        [fenced(5), true],
        [fenced(4), false],
        [fenced(5), true],
        [fenced(6), true],
      ])
    }
  })

  await t.test('a soft-deleted row keeps its token', async (t) => {
    await expectWrites(t, one, [
      [soft.upsert(key, { state: 'first' }, 34), true],
      [soft.remove(key, 33), false],
    ])
    t.strictSame(await stored('NOT removed'), ['first 34'])
    await expectWrites(t, one, [
      [soft.remove(key, 36), true],
      [soft.upsert(key, { state: 'stale' }, 34), false],
      [soft.upsert(key, { state: 'stale, and never wrote before' }, 35), false],
      [soft.update(key, { state: 'missing' }, 36), false],
      [soft.remove(key, 36), false],
    ])
    t.strictSame(await stored('removed'), ['first 36'])
    await expectWrites(t, one, [[soft.upsert(key, { state: 'restored' }, 36), true]])
    t.strictSame(await stored('NOT removed'), ['restored 36'])
  })

  await t.test('each slot, and each name of any case or length, has its own token', async (t) => {
    const ids = ['job', 'JOB', `${'x'.repeat(254)}a`, `${'x'.repeat(254)}b`, `'"\`\\?$1%`]
    const keys = ids.flatMap((id) => [0, 1].map((slot) => ({ slot, id })))
    // Tokens decrease, so a key that shared a row with an earlier one would be fenced.
    for (const [at, key] of keys.entries()) {
      const lease = { token: 99 - at, slot: key.slot, slots: 2 }
      await expectWrites(t, one, [
        [jobs.upsert(key, { state: key.id }, lease), true],
        [jobs.update(key, {}, lease), true],
        [jobs.remove(key, { ...lease, token: lease.token - 1 }), false],
      ])
    }
    t.strictSame(await stored(), keys.map(({ id }, at) => `${id} ${99 - at}`).reverse())
  })

  await t.test('an upsert does not overwrite a row that shares another unique value', async (t) => {
    await write(one, jobs.upsert(key, { state: 'first', serial: 1 }, 1))
    const { text, values } = jobs.upsert({ id: 'other', slot: 0 }, { state: 'second', serial: 1 }, 2)
    await t.rejects(one.run(text, values), /unique|more than 1 row/i)
    t.strictSame(await stored(), ['first 1'])
  })

  if (table.dialect !== undefined)
    await t.test('booleans can be written, and an unknown column is an error', async (t) => {
      await write(one, jobs.upsert(key, { state: null, done: true }, 1))
      t.strictSame(await stored('done'), ['null 1'])
      await t.rejects(write(one, sqlFence({ ...table, tokenColumn: 'typo' }).remove(key, 1)), /column.*typo/)
    })
}

/** `begin` starts each holder's transactions. If it is empty, every statement commits by itself. */
async function checkRaces(t: Test, fixture: Fixture, begin: readonly string[]): Promise<void> {
  const { database, holders, one, other, observer, jobs, soft, stored } = fixture
  const mode = begin[0] ?? 'autocommit'
  /** Runs `work`, and retries it after a conflict. */
  async function transact<T>(holder: Connection, work: () => Promise<T>): Promise<T> {
    for (let attempt = 1; ; attempt++) {
      try {
        for (const text of begin) await holder.run(text)
        const result = await work()
        if (begin.length > 0) await holder.run('COMMIT')
        return result
      } catch (error) {
        if (!database.conflict.test(String(error))) throw error
        // SQLite rejects a rollback if BEGIN itself failed.
        await holder.run('ROLLBACK').catch(() => {})
        await sleep(attempt * (1 + holders.indexOf(holder)))
      }
    }
  }

  await t.test(`${mode}: a write that waits for another holder's transaction sees its outcome`, async (t) => {
    for (const method of ['insert', 'upsert', 'update', 'remove'] as const)
      for (const end of ['COMMIT', 'ROLLBACK'])
        for (const token of [2, 4]) {
          await one.run('DELETE FROM jobs')
          if (method !== 'insert') await write(one, soft.upsert(key, { state: 'first' }, 1))
          await one.run('BEGIN')
          await write(one, soft.upsert(key, { state: 'open' }, 3))
          const statement =
            method === 'remove'
              ? soft.remove(key, token)
              : soft[method === 'update' ? method : 'upsert'](key, { state: 'waiting' }, token)
          const waiting = transact(other, () => write(other, statement))
          do await sleep(1)
          while (database.lockWaits !== null && (await observer.rows(database.lockWaits)).length === 0)
          await one.run(end)
          const accepted = token > 3 || end === 'ROLLBACK'
          const live = accepted ? (method === 'remove' ? [] : [`waiting ${token}`]) : ['open 3']
          t.strictSame([await waiting, await stored('NOT removed')], [accepted, live], `${method} ${token}, ${end}`)
        }
  })

  await t.test(`${mode}: the highest token wins a race for the first write`, async (t) => {
    for (const round of holders.keys()) {
      await one.run('DELETE FROM jobs')
      const racing = holders.map((holder, at) => {
        const token = 1 + ((at + round) % holders.length)
        return transact(holder, () => write(holder, jobs.upsert(key, { state: `of ${token}` }, token)))
      })
      await Promise.all(racing)
      t.strictSame(await stored(), ['of 4 4'])
    }
  })

  await t.test(`${mode}: holders that claim the row before reading it lose no accepted write`, async (t) => {
    await write(one, jobs.upsert(key, { state: '' }, 1))
    const accepted: number[] = []
    const append = async (holder: Connection, token: number) => {
      if (!(await write(holder, jobs.update(key, {}, token)))) return false
      const [row] = await holder.rows('SELECT state FROM jobs')
      return write(holder, jobs.update(key, { state: `${row!.state}${token},` }, token))
    }
    const appending = holders.map(async (holder, at) => {
      for (let token = at + 1; token <= 20; token += holders.length)
        if (await transact(holder, () => append(holder, token))) accepted.push(token)
    })
    await Promise.all(appending)
    t.strictSame(await stored(), [`${accepted.sort((a, b) => a - b)}, 20`])
  })
}

/** The SQL fence on PostgreSQL and MariaDB, and as programs that set no dialect use it. */
import t from '#tap'
import { createSqlite, serverMissing, startMariaDb, startPostgres } from './databases.js'
import { checkSqlFence } from './suite.js'

const timeout = 300_000

t.test('PostgreSQL', { skip: serverMissing('initdb') ?? false, timeout }, async (t) => {
  const database = await startPostgres(t)
  await t.test('pg', { timeout }, (t) => checkSqlFence(t, database))
  await t.test('without a dialect', { timeout }, (t) => checkSqlFence(t, { ...database, options: { parameters: '$' } }))
})

t.test('MariaDB', { skip: serverMissing('mariadbd') ?? false, timeout }, async (t) => {
  for (const [method, database] of Object.entries(await startMariaDb(t)))
    await t.test(`mysql2's ${method}()`, { timeout }, (t) => checkSqlFence(t, database))
})

t.test('SQLite without a dialect', { timeout }, (t) =>
  checkSqlFence(t, { ...createSqlite(t, 'node-sqlite3-wasm'), options: {} }),
)

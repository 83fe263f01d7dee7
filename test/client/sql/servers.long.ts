/** The SQL fence on PostgreSQL and MariaDB, and as programs that set no dialect use it. */
import t from '#tap'
import { createSqlite, serverMissing, startMariaDb, startPostgres } from './databases.js'
import { checkSqlFence } from './suite.js'

t.test('PostgreSQL', { skip: serverMissing('initdb') ?? false }, async (t) => {
  const database = await startPostgres(t)
  await t.test('pg', (t) => checkSqlFence(t, database))
  await t.test('without a dialect', (t) => checkSqlFence(t, { ...database, options: { parameters: '$' } }))
})

t.test('MariaDB', { skip: serverMissing('mariadbd') ?? false }, async (t) => {
  for (const [method, database] of Object.entries(await startMariaDb(t)))
    await t.test(`mysql2's ${method}()`, (t) => checkSqlFence(t, database))
})

t.test('SQLite without a dialect', (t) => checkSqlFence(t, { ...createSqlite(t, 'node-sqlite3-wasm'), options: {} }))

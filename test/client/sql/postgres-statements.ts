/** Statements that programs build around `predicate()` on PostgreSQL, where a placeholder can be used several times. */
import { sqlFence } from '@leasehold/client/fence'
import type { Test } from 'tap'
import type { Database } from './databases.js'

/** Each column type, with the largest token that it holds. */
const TYPES = {
  BIGINT: Number.MAX_SAFE_INTEGER,
  INTEGER: 2 ** 31 - 1,
  'NUMERIC(20)': Number.MAX_SAFE_INTEGER,
  'DOUBLE PRECISION': Number.MAX_SAFE_INTEGER,
  TEXT: Number.MAX_SAFE_INTEGER,
  'VARCHAR(20)': Number.MAX_SAFE_INTEGER,
}

/** Each writes the token to one row, unless it is fenced. */
function statements(column: string, predicate: string, qualified: string): Record<string, string> {
  const onConflict = `ON CONFLICT (id) DO UPDATE SET ${column} = excluded.${column}`
  return {
    update: `UPDATE tasks SET ${column} = $1 WHERE ${predicate}`,
    'update with a schema and an alias': `UPDATE public.tasks AS t SET ${column} = $1 WHERE ${predicate}`,
    'update that also stores other types': `UPDATE tasks SET ${column} = $1, note = 'by ' || $1 WHERE ${predicate}`,
    insert: `INSERT INTO tasks SELECT id + 1, $1 FROM tasks WHERE ${predicate}`,
    'insert with a subquery': `INSERT INTO tasks SELECT 2, $1 WHERE EXISTS (SELECT FROM tasks WHERE ${predicate})`,
    'insert after a lock': `WITH t AS (SELECT FROM tasks WHERE ${predicate} FOR UPDATE) INSERT INTO tasks SELECT 2, $1 FROM t`,
    'upsert of a selection': `INSERT INTO tasks SELECT id, $1 FROM tasks WHERE ${predicate} ${onConflict}`,
    'upsert with a qualified column': `INSERT INTO tasks VALUES (1, $1) ${onConflict} WHERE ${qualified}`,
    'join with a qualified column': `INSERT INTO tasks SELECT 2, $1 FROM tasks, (SELECT 0 AS ${column}) AS other WHERE ${qualified}`,
  }
}

export async function checkCustomStatements(t: Test, database: Database): Promise<void> {
  const connection = await database.connect()
  t.teardown(() => connection.close())

  /** The tokens that a statement writes if the row holds `stored`, or its error. */
  async function written(text: string, column: string, stored: number, token: number | null) {
    await connection.run(`DELETE FROM tasks; INSERT INTO tasks VALUES (1, ${stored})`)
    const returned = (rows: Record<string, unknown>[]) => rows.map((row) => Number(row.token))
    return connection.rows(`${text} RETURNING ${column} AS token`, [token]).then(returned, String)
  }

  for (const [type, largest] of Object.entries(TYPES))
    for (const tokenColumn of type === 'BIGINT' ? ['fencing_token', 'fencingToken', 'order'] : ['fencing_token']) {
      const column = `"${tokenColumn}"`
      await connection.run(`CREATE TABLE tasks (id INTEGER PRIMARY KEY, ${column} ${type}, note TEXT)`)
      for (const options of [{ dialect: 'postgres' }, { parameters: '$' }] as const) {
        const { predicate } = sqlFence({ ...options, table: 'tasks', key: ['id'], tokenColumn })
        const qualified = predicate(1, 1, { table: 'tasks' }).text
        for (const [name, text] of Object.entries(statements(column, predicate(1).text, qualified)))
          for (const token of [10, largest])
            t.same(
              {
                newer: await written(text, column, token - 1, token),
                equal: await written(text, column, token, token),
                stale: await written(text, column, token, token - 1),
                missing: await written(text, column, token, null),
              },
              { newer: [token], equal: [token], stale: [], missing: [] },
              `${name}: ${token} in ${column} ${type}, with ${JSON.stringify(options)}`,
            )
      }
      await connection.run('DROP TABLE tasks')
    }
}

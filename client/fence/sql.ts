/**
 * Builds fenced SQL statements for PostgreSQL, MySQL, MariaDB and SQLite. The token check is part of each statement, so
 * the database checks and writes atomically. Values are parameterized; identifiers are validated and quoted.
 */

import { invalidArgument } from '../errors.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import {
  assumesPostgres,
  exactly,
  ifStored,
  isColumn,
  mayClamp,
  notFenced,
  type SqlDialect,
  typedLike,
} from './sql-condition.js'
import { type AnyToken, checkedGrant } from './token.js'

/** A value that can be bound to a statement parameter. */
export type SqlValue = string | number | bigint | boolean | null | Uint8Array

/** A parameterized statement and its values, in order, ready for a database driver. */
export interface SqlStatement {
  /** The SQL, with placeholders. */
  readonly text: string
  /** The values of the placeholders, in order. */
  readonly values: readonly SqlValue[]
}

/** Options of {@link sqlFence}. */
export interface SqlFenceOptions {
  /**
   * The database; `'mysql'` includes MariaDB. Without it, statements are standard SQL, which PostgreSQL and SQLite
   * accept. MySQL rejects them, except for a `predicate()` that names only the default token column.
   */
  readonly dialect?: SqlDialect | undefined
  /** Name of the table: `jobs`, or with its schema, `billing.jobs`. */
  readonly table: string
  /** The columns that uniquely identify a row. They need a unique index. */
  readonly key: readonly string[]
  /**
   * The BIGINT column that stores the row's highest fencing token. It is NULL until the first fenced write.
   * @defaultValue `'fencing_token'`
   */
  readonly tokenColumn?: string | undefined
  /**
   * A BOOLEAN column for soft deletes, FALSE or NULL in live rows. `remove()` marks the row and keeps its fencing
   * token, and readers must filter out marked rows. With null, `remove()` deletes the row and its token, so a superseded
   * holder can insert the row again.
   * @defaultValue `remove()` throws
   */
  readonly removedColumn?: string | null | undefined
  /**
   * Placeholder style: `'?'`, or `'$'` for `$1`, `$2`, and so on.
   * @defaultValue `'$'` if `dialect` is `'postgres'`, otherwise `'?'`
   */
  readonly parameters?: '?' | '$' | undefined
}

/** Options of {@link SqlFence.predicate}. */
export interface PredicateOptions {
  /**
   * The name or alias of the table in the statement, without a schema. It qualifies the columns, as PostgreSQL needs in
   * `ON CONFLICT`, and any database in a join of tables that have the same columns.
   */
  readonly table?: string | undefined
}

type Row = Readonly<Record<string, SqlValue>>
/** Adds a value to a statement, and returns its placeholder. */
type Bind = (value: SqlValue) => string

/**
 * Builds statements that change a row only if its stored fencing token is not higher than `token`. If a statement
 * affects no row, the write was fenced or (except for `upsert`) the row does not exist.
 *
 * A row has one token, so it has one writer at a time: of two holders that share a lease, the newer fences the older
 * out of any row that it writes. Give each slot its own rows, for example with `slot` as a key column.
 *
 * Methods throw `INVALID_ARGUMENT` for an invalid fencing token or column name, a `key` with other than the configured
 * columns or with a null, or a `set` that includes a key, token or removed column.
 */
export interface SqlFence {
  /** Builds a fenced UPDATE of the columns in `set`. A soft-deleted row counts as missing. */
  update(key: Row, set: Row, token: AnyToken): SqlStatement
  /**
   * Builds an INSERT that becomes a fenced update if the key exists. It also restores a soft-deleted row. In MySQL, it
   * fails with error 1242 (`ER_SUBQUERY_NO_1_ROW`) if it is fenced, or if another row has one of its unique values.
   */
  upsert(key: Row, set: Row, token: AnyToken): SqlStatement
  /**
   * Builds a fenced UPDATE that soft-deletes the row and stores the token or, with `removedColumn: null`, a fenced DELETE.
   *
   * @throws `INVALID_ARGUMENT` if the fence has no `removedColumn`.
   */
  remove(key: Row, token: AnyToken): SqlStatement
  /**
   * Builds only the WHERE condition, for a custom statement. That statement must also set the token column.
   * Without the option `table`, column names are unqualified. On PostgreSQL, the placeholder has the type of the token
   * column, and the statement may use it again.
   * @param first - Number of the condition's placeholder in the `'$'` style. Defaults to 1.
   */
  predicate(token: AnyToken, first?: number, options?: PredicateOptions): SqlStatement
}

const OPTIONS: KnownOptions<SqlFenceOptions> = {
  dialect: true,
  table: true,
  key: true,
  tokenColumn: true,
  removedColumn: true,
  parameters: true,
}

const PREDICATE_OPTIONS: KnownOptions<PredicateOptions> = { table: true }

const DIALECTS = ['postgres', 'mysql', 'sqlite']

const DEFAULT_TOKEN_COLUMN = 'fencing_token'

/**
 * Raises an error when evaluated. MySQL's upsert has no WHERE clause, and drivers count a row that it leaves unchanged
 * as affected, so only an error can report that it was fenced.
 */
const MYSQL_ERROR = '(SELECT 1 UNION SELECT 2)'

const IDENTIFIER = /^[A-Za-z_][A-Za-z0-9_]{0,62}$/

/**
 * Creates a builder of fenced statements for one table.
 *
 * @throws `INVALID_ARGUMENT` if `dialect` is unknown, `key` is empty, or a schema, table or column name is not a plain
 * identifier: at most 63 letters, digits and underscores, not starting with a digit.
 *
 * @example
 * ```ts
 * const jobs = sqlFence({ dialect: 'postgres', table: 'jobs', key: ['id'] })
 * const { text, values } = jobs.update({ id: 5 }, { state: 'done' }, lease.token)
 * const { rowCount } = await pg.query(text, [...values])
 * if (rowCount === 0) throw new Error('fenced, or no such job')
 * ```
 */
export function sqlFence(options: SqlFenceOptions): SqlFence {
  checkOptionNames('sqlFence', options, OPTIONS)
  const { dialect } = options
  const removedColumn = options.removedColumn ?? undefined
  const mayDelete = options.removedColumn === null
  const tokenColumn = options.tokenColumn ?? DEFAULT_TOKEN_COLUMN
  if (dialect !== undefined && !DIALECTS.includes(dialect))
    throw invalidArgument(`dialect must be one of ${DIALECTS.join(', ')}, not ${JSON.stringify(dialect)}`)
  if (options.key.length === 0) throw invalidArgument('key must name at least one column')
  // MySQL and SQLite ignore the case of column names, and can read a name in double quotes as a string.
  const standard = dialect !== 'mysql' && dialect !== 'sqlite'
  const quoted = (name: string) => quotedWith(standard ? '"' : '`', name)
  const folded = (name: string | undefined) => (standard ? name : name?.toLowerCase())
  const path = tablePath(options.table).map(quoted)
  const table = path.join('.')
  /** No database reads a qualified name as a string. */
  const qualified = (name: string) => `${path.at(-1)}.${quoted(name)}`
  const column = quoted(tokenColumn)
  const removed = removedColumn === undefined ? null : quoted(removedColumn)
  const keyNames = new Set(options.key)
  const reservedNames = new Set([...keyNames, tokenColumn, removedColumn].map(folded))
  const numbered = options.parameters === undefined ? dialect === 'postgres' : options.parameters === '$'
  const target = { dialect, numbered }

  const statement = (write: (bind: Bind) => string, first = 1): SqlStatement => {
    const values: SqlValue[] = []
    const text = write((value) => {
      // SQLite has no boolean type, and its drivers reject one.
      values.push(dialect === 'sqlite' && typeof value === 'boolean' ? Number(value) : value)
      return numbered ? `$${first + values.length - 1}` : '?'
    })
    return { text, values }
  }
  const checkedKey = (key: Row): Row => {
    const names = Object.keys(key)
    if (names.length !== keyNames.size || names.some((name) => !keyNames.has(name)))
      throw invalidArgument(`the key has the columns ${options.key.join(', ')}, not ${names.join(', ')}`)
    // NULL conflicts with no row, so a stale upsert would insert a second one.
    const missing = names.find((name) => (key[name] ?? null) === null)
    if (missing !== undefined) throw invalidArgument(`the key column ${missing} needs a value, not ${key[missing]}`)
    return key
  }
  const checkedSet = (set: Row): Row => {
    const reserved = Object.keys(set).find((name) => reservedNames.has(folded(name)))
    if (reserved !== undefined) throw invalidArgument(`${reserved} is set by the fence itself`)
    return set
  }
  const stored = (token: number, bind: Bind) => exactly(target, bind(token), token)
  /** Fails if the assignment before it did not store the token. It leaves a key column as it is. */
  const recheck = (token: number, bind: Bind): string => {
    const key = quoted(options.key[0]!)
    return mayClamp(target, token) ? `, ${key} = ${ifStored(column, bind(token), key)}` : ''
  }
  const assignToken = (token: number, bind: Bind) => `${column} = ${stored(token, bind)}${recheck(token, bind)}`
  const equalities = (row: Row, bind: Bind, spell = quoted) =>
    Object.entries(row).map(([name, value]) => `${spell(name)} = ${bind(value)}`)
  /** SQL conditions: the row is neither fenced nor soft-deleted. */
  const writable = (token: number, bind: Bind, spell: (name: string) => string) => [
    notFenced(target, spell(tokenColumn), bind(token), token),
    ...(removedColumn === undefined ? [] : [`${spell(removedColumn)} IS NOT TRUE`]),
  ]
  const where = (key: Row, token: AnyToken, bind: Bind) => {
    const matches = equalities(checkedKey(key), bind, qualified)
    return `WHERE ${[...matches, ...writable(checkedToken(token), bind, qualified)].join(' AND ')}`
  }
  /** Unqualified names in double quotes are checked. Without quotes, the default name works on MySQL too. */
  const predicate = (token: number, bind: Bind, table: string | undefined): string => {
    const checks: string[] = []
    const prefix = table === undefined ? '' : `${quoted(table)}.`
    const bindTyped: Bind = (value) => typedLike(target, prefix + column, bind(value))
    const conditions = writable(token, bindTyped, (name) => {
      if (table !== undefined) return prefix + quoted(name)
      if (name === DEFAULT_TOKEN_COLUMN && !assumesPostgres(target)) return name
      if (standard) checks.push(isColumn(name))
      return quoted(name)
    })
    const all = [...checks, ...conditions]
    return all.length === 1 ? all[0]! : `(${all.join(' AND ')})`
  }

  const insert = (row: Row, token: number, bind: Bind): string => {
    const entries = Object.entries(row)
    // An INSERT cannot name a column twice, so a key column follows the token column, and has the check.
    const later = entries.splice(0, mayClamp(target, token) ? 1 : 0)
    const cells = [
      ...entries.map(([name, value]) => [quoted(name), bind(value)]),
      [column, stored(token, bind)],
      ...later.map(([name, value]) => [quoted(name), ifStored(column, bind(token), bind(value))]),
      ...(removed === null ? [] : [[removed, 'FALSE']]),
    ]
    const list = (at: number) => cells.map((cell) => cell[at]).join(', ')
    return `INSERT INTO ${table} (${list(0)}) VALUES (${list(1)})`
  }

  /** The clause of an upsert that applies if the row exists. */
  const onConflict = (key: Row, set: Row, token: number, bind: Bind): string => {
    const restore = removed === null ? [] : [`${removed} = FALSE`]
    if (dialect === 'mysql') {
      const changes = [...equalities(set, bind), ...restore]
      // The conflict may be on any unique index, so the key is compared too.
      const allowed = [...equalities(key, bind), notFenced(target, column, bind(token), token)].join(' AND ')
      changes.push(`${column} = IF(${allowed}, ${bind(token)}, ${MYSQL_ERROR})${recheck(token, bind)}`)
      return `ON DUPLICATE KEY UPDATE ${changes.join(', ')}`
    }
    const changes = [...Object.keys(set).map(quoted), column].map((name) => `${name} = excluded.${name}`)
    const keyColumns = Object.keys(key).map(quoted).join(', ')
    const allowed = notFenced(target, qualified(tokenColumn), `excluded.${column}`, token)
    return `ON CONFLICT (${keyColumns}) DO UPDATE SET ${[...changes, ...restore].join(', ')} WHERE ${allowed}`
  }

  return {
    predicate: (token, first, options) => {
      checkOptionNames('predicate', options, PREDICATE_OPTIONS)
      return statement((bind) => predicate(checkedToken(token), bind, options?.table), first)
    },
    update: (key, set, token) =>
      statement((bind) => {
        const changes = [...equalities(checkedSet(set), bind), assignToken(checkedToken(token), bind)]
        return `UPDATE ${table} SET ${changes.join(', ')} ${where(key, token, bind)}`
      }),
    upsert: (key, set, given) =>
      statement((bind) => {
        const row = { ...checkedKey(key), ...checkedSet(set) }
        const token = checkedToken(given)
        return `${insert(row, token, bind)} ${onConflict(key, set, token, bind)}`
      }),
    remove: (key, token) =>
      statement((bind) => {
        if (mayDelete) return `DELETE FROM ${table} ${where(key, token, bind)}`
        if (removed === null)
          throw invalidArgument(
            'remove needs removedColumn, because a deleted row loses its fencing token, and a stale upsert would restore it; ' +
              'name a BOOLEAN column for soft deletes, or pass removedColumn: null if no holder inserts rows',
          )
        const changes = `${removed} = TRUE, ${assignToken(checkedToken(token), bind)}`
        return `UPDATE ${table} SET ${changes} ${where(key, token, bind)}`
      }),
  }
}

const checkedToken = (token: AnyToken): number => checkedGrant(token).token

/** Splits `schema.table`. Any further dot stays in the table's name, which is then invalid. */
const tablePath = (table: string): string[] => /^([^.]+)\.(.+)$/.exec(table)?.slice(1) ?? [table]

function quotedWith(quote: string, name: string): string {
  if (!IDENTIFIER.test(name))
    throw invalidArgument(`${JSON.stringify(name)} is not a valid identifier: use letters, digits and underscores`)
  return quote + name + quote
}

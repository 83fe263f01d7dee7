/** Paginated listing by name or key, shared by the commands that list. */
import { LIMITS } from '@leasehold/protocol'
import { clientFlags, connect } from '../flags/client.js'
import type { Io, Settings } from '../framework/command.js'
import { Columns, keyText } from '../io/output.js'
import { getWithRetries } from './retry.js'

export const listFlags = {
  prefix: { type: 'string', format: 'prefix', help: 'only names with this prefix' },
  limit: { type: 'integer', min: 1, max: LIMITS.pageMax, help: 'maximum number of results (default: all)' },
  after: { type: 'string', value: 'NAME', help: 'start after this name' },
  all: { type: 'boolean', help: 'ignore --limit, and with --json, print one object per line' },
  ...clientFlags,
} as const

export interface Listing<Row> {
  readonly path: string
  /** The response field that holds the rows. */
  readonly field: string
  /** More query parameters. */
  readonly filters?: Readonly<Record<string, string>>
  readonly head: readonly string[]
  readonly cells: (row: Row, dateMs: number | undefined) => readonly string[]
  /** A line for stderr that explains a listing without rows. */
  readonly whyEmpty?: string | undefined
}

/** Prints every row, or the first `--limit`. Without `--all`, JSON is a single page, however many the member sent. */
export async function list<Row>(
  { path, field, filters, head, cells, whyEmpty }: Listing<Row>,
  settings: Settings<typeof listFlags>,
  io: Io,
): Promise<void> {
  const http = connect(settings, io)
  const columns = new Columns(head, io.color)
  const query = new URLSearchParams(filters)
  if (settings.prefix !== undefined) query.set('prefix', settings.prefix)
  if (settings.after !== undefined) query.set('after', settings.after)
  const limit = (settings.all ? undefined : settings.limit) ?? Number.POSITIVE_INFINITY
  /** Held back, so that a failure prints only its problem. */
  const held: string[] = []
  for (let count = 0; ;) {
    query.set('limit', String(Math.min(limit - count, LIMITS.pageMax)))
    const { body, dateMs } = await getWithRetries<Record<string, unknown>>(
      http,
      { path: `${path}?${query}` },
      io.signal,
    )
    const { [field]: listed, ...rest } = body
    const [rows, next] = [listed as readonly Row[], body.next as string | null]
    if (!settings.json) await io.out(columns.lines(rows.map((row) => cells(row, dateMs))))
    else if (settings.all) await io.out(rows.map((row) => `${JSON.stringify(row)}\n`).join(''))
    else if (rows.length > 0) held.push((count === 0 ? '' : ',') + JSON.stringify(rows).slice(1, -1))
    count += rows.length
    if (next !== null && count < limit) {
      query.set('after', next)
      continue
    }
    if (settings.json && !settings.all)
      for (const text of [`{"${field}":[`, ...held, `],${JSON.stringify(rest).slice(1)}\n`]) await io.out(text)
    if (whyEmpty !== undefined && count === 0 && settings.after === undefined) io.err(`${whyEmpty}\n`)
    if (next !== null && !settings.json) io.err(`more: --after ${keyText(next)}, or --all\n`)
    return
  }
}

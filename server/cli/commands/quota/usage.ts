/** `leasehold quota usage`: streams the usage of all keys. It exits 0 only if the report is complete. */
import { setTimeout as sleep } from 'node:timers/promises'
import { DEFAULT_TIME_ZONE, LIMITS, PERIODS, periodsOf } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { CliError, command, EXIT, type Io } from '../../framework/command.js'
import { BYTE_ORDER_MARK, csvText } from '../../io/csv.js'
import { Columns, keyText, printable } from '../../io/output.js'
import { isKnownTimeZone, zonedTimeFormatter } from '../../io/zoned-time.js'
import { explainOlderServer } from './allowances.js'
import { quotaPath } from './format.js'
import { specOf } from './spec.js'

/** Attempts for one page at an overloaded member, which sheds reads first. */
const ATTEMPTS_MAX = 8
const BACKOFF_MS = 100

type Page = Body<'KeyUsagePage'>
/** Formats more rows. The first call also emits the header. */
type Format = (rows: Page['usage']) => string | Uint8Array
type FormatTime = (time: string) => string

export const usage = command({
  name: 'quota usage',
  summary: "list each key's usage of its allowances, for example for invoices",
  operands: [{ name: 'NAME', format: 'name' }],
  flags: {
    previous: { type: 'boolean', help: "list each key's previous window instead of its current one" },
    per: { type: 'string', choices: PERIODS, value: 'PERIOD', help: 'list only this period (default: all)' },
    csv: { type: 'boolean', help: 'print CSV' },
    ...clientFlags,
    json: { type: 'boolean', help: 'print one JSON object per line, with times in UTC' },
  },
  validate: ({ csv, json }) => (csv && json ? ['--csv and --json cannot be combined'] : []),
  needsWholeOutput: true,
  notes: [
    "A window includes START and excludes END, both in the quota's time zone. PLAN is the key's assigned plan.",
    'Keys without usage or granted tokens are omitted. Exits 0 only if the report is complete.',
    'CSV is RFC 4180, in UTF-8 with a byte order mark. A key or plan that a spreadsheet could take for a formula, a',
    "number or a date, or that starts with ', gets a leading '. To recover the exact text, remove one leading '.",
  ],
  async run({ settings, operands: [name = ''], io }) {
    const { previous, per, csv, json } = settings
    const http = connect(settings, io)
    const quota = await read<Body<'Quota'>>(http, quotaPath(name), io)
    const { timeZone = DEFAULT_TIME_ZONE } = quota
    const time = zonedTimeFormatter(isKnownTimeZone(timeZone) ? timeZone : DEFAULT_TIME_ZONE)
    const format = json ? jsonFormat : csv ? csvFormat(time, io) : tableFormat(time, io)
    const query = { window: previous ? 'previous' : 'current', limit: String(LIMITS.pageMax), ...(per && { per }) }
    let count = 0
    try {
      for await (const rows of pages(http, name, new URLSearchParams(query), io)) {
        if (rows.length > 0) await io.out(format(rows))
        count += rows.length
      }
    } catch (error) {
      if (!(error instanceof CliError) || count === 0) throw error
      throw new CliError(error.exitCode, `the report is incomplete; discard it: ${error.message}`, error.body)
    }
    if (count > 0) return
    await io.out(format([]))
    if (!periodsOf(specOf(quota)).some((period) => period === (per ?? period)))
      io.err(`leasehold: warning: ${name} has no allowance${per ? ` per ${per}` : ''}, so that usage is not counted\n`)
  },
})

/** Yields every page, including empty ones. Throws CliError if rows may be missing. */
async function* pages(http: HttpClient, name: string, query: URLSearchParams, io: Io): AsyncGenerator<Page['usage']> {
  for (;;) {
    const page = await read<Page | null>(http, quotaPath(name, `/keys?${query}`), io).catch(explainOlderServer)
    if (!Array.isArray(page?.usage) || page.next === undefined)
      throw new CliError(EXIT.unavailable, 'the response is not a page of usage; check --url and any proxy')
    yield page.usage
    if (page.next === null) return
    query.set('after', page.next)
  }
}

async function read<T>(http: HttpClient, path: string, io: Io): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return (await http.request<T>({ method: 'GET', path })).body
    } catch (error) {
      const { code, retryAfterMs = BACKOFF_MS } = (error as CliError).body ?? {}
      if (code !== 'OVERLOADED' || attempt === ATTEMPTS_MAX) throw error
      await sleep(retryAfterMs * attempt, undefined, { signal: io.signal }).catch(() => {})
    }
  }
}

const jsonFormat: Format = (rows) => rows.map((row) => `${JSON.stringify(row)}\n`).join('')

function tableFormat(time: FormatTime, io: Io): Format {
  const columns = new Columns(['PERIOD', 'START', 'END', 'USED', 'GRANTED', 'PLAN', 'KEY'], io.color)
  return (rows) =>
    columns.lines(
      rows.map(({ key, per, start, end, used, granted, plan }) => {
        return [per, time(start), time(end), String(used), String(granted), plan ?? '-', keyText(key)]
      }),
    )
}

/** Returns bytes, which pass the output filter unchanged, unless the output is a terminal. */
function csvFormat(time: FormatTime, { terminal = false }: Io): Format {
  const newline = terminal ? '\n' : '\r\n'
  let head = `${terminal ? '' : BYTE_ORDER_MARK}key,per,start,end,used,granted,plan${newline}`
  return (rows) => {
    const lines = rows.map(({ key, per, start, end, used, granted, plan }) => {
      const cells = [csvText(key), per, time(start), time(end), used, granted, plan === null ? '' : csvText(plan)]
      return `${terminal ? printable(cells.join()) : cells.join()}${newline}`
    })
    const text = head + lines.join('')
    head = ''
    return terminal ? text : Buffer.from(text)
  }
}

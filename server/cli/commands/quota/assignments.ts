/** `leasehold quota assignments`: streams the keys that have an assigned plan or an anchor. */

import { csvText, LIMITS } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { explainOlderMember } from '../../api/older-members.js'
import { clientFlags, connect } from '../../flags/client.js'
import { command, type Io } from '../../framework/command.js'
import { csvOutput } from '../../io/csv.js'
import { Columns, keyText } from '../../io/output.js'
import { quotaPath } from './format.js'
import { type Format, jsonFormat, printReport, readPages } from './report.js'

type Page = Body<'Assignments'>
type Assignment = Page['assignments'][number]

export const assignments = command({
  name: 'quota assignments',
  summary: 'list the keys that have an assigned plan or an anchor',
  operands: [{ name: 'NAME', format: 'name' }],
  flags: {
    csv: { type: 'boolean', help: 'print CSV, escaped like that of "quota usage"' },
    ...clientFlags,
    json: { type: 'boolean', help: 'print one JSON object per line' },
  },
  validate: ({ csv, json }) => (csv && json ? ['--csv and --json cannot be combined'] : []),
  needsWholeOutput: true,
  notes: ['It also lists what a deleted quota has kept. Exits 0 only if the list is complete.'],
  async run({ settings, operands: [name = ''], io }) {
    const pages = readAssignments(connect(settings, io), name, io.signal)
    const format = settings.json ? jsonFormat : settings.csv ? csvFormat(io) : tableFormat(io)
    await printReport(pages, (page) => page.assignments, format, io)
  },
})

export function readAssignments(http: HttpClient, name: string, signal: AbortSignal): AsyncGenerator<Page> {
  const [path, query] = [quotaPath(name, '/assignments'), { limit: String(LIMITS.pageMax) }]
  return readPages<Page>(
    http,
    { path, query, field: 'assignments', explain: explainOlderMember('assignments') },
    signal,
  )
}

function tableFormat(io: Io): Format<Assignment> {
  const columns = new Columns(['PLAN', 'ANCHOR', 'KEY'], io.color)
  return (rows) =>
    columns.lines(rows.map(({ key, plan, anchor }) => [plan ?? '-', String(anchor ?? '-'), keyText(key)]))
}

function csvFormat(io: Io): Format<Assignment> {
  const output = csvOutput('key,plan,anchor', io)
  return (rows) => output(rows.map(({ key, plan, anchor }) => [csvText(key), plan && csvText(plan), anchor].join()))
}

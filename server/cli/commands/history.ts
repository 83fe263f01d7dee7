/** `leasehold history`: the audit, page by page, and its check. */

import type { Rule } from '@leasehold/protocol'
import type { HttpClient } from '../api/http-client.js'
import { ChainCheck } from '../api/verify-chain.js'
import { clientFlags, connect } from '../flags/client.js'
import { CliError, command, EXIT, type Io } from '../framework/command.js'
import { readMoment } from '../framework/value-parsers.js'
import { cellsWithPrincipal, type EventBody, eventCells, type HistoryBody } from '../io/events.js'
import { answerLine, Columns, seconds } from '../io/output.js'
import { leasePath } from './lease.js'

const PAGE = 1_000
/** They are all kept until the first of them can be shown. */
const TAIL_MAX = 100_000

export const history = command({
  name: 'history',
  summary: 'show what became of leases, quotas and pools, and verify that nobody altered it',
  operands: [{ name: 'NAME', format: 'name', optional: true }],
  flags: {
    tail: { type: 'integer', min: 1, max: TAIL_MAX, value: 'N', help: 'the last N changes' },
    since: {
      type: 'string',
      format: 'moment',
      value: 'TIME',
      help: 'from then on: 1h (ago), 03:00, 2026-11-22, "2026-11-22 18:18" (local) or 2026-11-22T18:18:05Z',
    },
    until: { type: 'string', format: 'moment', value: 'TIME', help: 'only what was before' },
    reverse: { type: 'boolean', help: 'newest first' },
    limit: {
      type: 'integer',
      min: 1,
      max: PAGE,
      value: 'N',
      help: 'at most so many changes (default: 100, or all with --since or --until)',
    },
    after: { type: 'string', value: 'CURSOR', help: 'go on where a page ended' },
    prefix: { type: 'string', format: 'prefix', value: 'PREFIX', help: 'without NAME: only names that begin so' },
    all: { type: 'boolean', help: 'all pages' },
    verify: { type: 'boolean', help: 'recompute the whole chain of hashes instead' },
    ...clientFlags,
  },
  faults: ({ tail, after, limit, all }) => {
    const others = { after: after !== undefined, limit: limit !== undefined, all }
    const given = Object.entries(others).filter(([, is]) => is)
    return tail === undefined ? [] : given.map(([flag]) => `--tail and --${flag} do not go together`)
  },
  notes: [
    'Without NAME it is the history of all names, oldest first.',
    'With --json it is one page as the server answers it; with --all, --since, --until or --tail one line for each change.',
    '--verify reads everything, whatever NAME says; it exits 1 and says where the chain breaks.',
  ],
  async run({ settings, operands: [name = ''], io }) {
    const http = connect(settings, io)
    const { json, tail, since, until, limit, reverse } = settings
    if (settings.verify) return verify(http, json, io)
    const path = name === '' ? '/v1/history' : leasePath(name, '/history')
    const query = {
      after: settings.after,
      prefix: name === '' ? settings.prefix : undefined,
      since: since === undefined ? undefined : new Date(readMoment(since)).toISOString(),
      until: until === undefined ? undefined : new Date(readMoment(until)).toISOString(),
      order: reverse || tail !== undefined ? 'newest' : undefined,
    }
    const columns = new Columns(http.identified ? [...HEAD, 'BY'] : HEAD, io.color)
    const cells = http.identified ? cellsWithPrincipal : eventCells
    const lines = (events: readonly EventBody[]) =>
      json ? events.map((event) => `${JSON.stringify(event)}\n`).join('') : columns.lines(events.map(cells))
    if (tail !== undefined) {
      const events = await last(tail, pages(http, path, { ...query, limit: Math.min(tail, PAGE) }))
      await io.out(lines(reverse ? events : events.reverse()))
      return EXIT.done
    }
    if (settings.all || ((since ?? until) !== undefined && limit === undefined)) {
      for await (const { events } of pages(http, path, { ...query, limit: PAGE })) await io.out(lines(events))
      return EXIT.done
    }
    const answer = await page(http, path, { ...query, limit: limit ?? 100 })
    await io.out(json ? answerLine(answer) : lines(answer.body.events))
    if (!json && answer.body.next !== null)
      io.err(`more: --after ${answer.body.next}, or --all; the newest: --tail N\n`)
    return EXIT.done
  },
})

const HEAD = ['AT', 'CHANGE', 'NAME', 'HOLDER', 'TOKEN', 'WHY']

/** Of pages with the newest first. */
async function last(count: number, newestFirst: AsyncIterable<HistoryBody>): Promise<EventBody[]> {
  const found: EventBody[] = []
  for await (const { events } of newestFirst) {
    found.push(...events.slice(0, count - found.length))
    if (found.length >= count) break
  }
  return found
}

/** As the server takes it. */
interface Page {
  readonly limit: number
  readonly after?: string | undefined
  readonly prefix?: string | undefined
  readonly since?: string | undefined
  readonly until?: string | undefined
  readonly order?: string | undefined
}

function page(http: HttpClient, path: string, wish: Page) {
  const query = new URLSearchParams()
  for (const [key, value] of Object.entries(wish)) if (value !== undefined) query.set(key, String(value))
  return http.ask<HistoryBody>({ method: 'GET', path: `${path}?${query}` })
}

async function* pages(http: HttpClient, path: string, first: Page): AsyncGenerator<HistoryBody> {
  for (let next = first; ; ) {
    const { body } = await page(http, path, next)
    yield body
    if (body.next === null) return
    next = { ...first, after: body.next }
  }
}

/** Whoever is shown a part of the history would take the gaps for damage. Older servers have no such route, and show all. */
async function checkWhole(http: HttpClient): Promise<void> {
  const { body } = await http.ask<{ rules?: Rule[] }>({ method: 'GET', path: '/v1/access/whoami', expect: [404] })
  if (body.rules?.some(({ prefix, verbs }) => prefix === '' && verbs.includes('history:read')) === false)
    throw new CliError(EXIT.refused, '--verify needs history read on all names (FORBIDDEN)')
}

async function verify(http: HttpClient, json: boolean, io: Io): Promise<number> {
  await checkWhole(http)
  const startMs = performance.now()
  const check = new ChainCheck()
  for await (const body of pages(http, '/v1/history', { limit: PAGE })) {
    for (const event of body.events) if (!check.add(event)) break
    if (check.broken !== null) break
  }
  const { events, firstSeq, lastSeq, lastHash, anchor, broken } = check
  if (json)
    io.out(`${JSON.stringify({ verified: broken === null, events, firstSeq, lastSeq, lastHash, anchor, broken })}\n`)
  else if (broken !== null) io.out(`BROKEN at seq ${broken.seq}: ${broken.why}\n`)
  else if (events === 0) io.out('verified: the history is empty\n')
  else {
    const since = anchor === null ? 'from the first change' : `from the anchor ${anchor}: what came before was trimmed`
    const took = seconds(performance.now() - startMs)
    io.out(
      `verified ${events} ${events === 1 ? 'change' : 'changes'} (seq ${firstSeq} to ${lastSeq}, ${since}) in ${took}\nlast hash ${lastHash}\n`,
    )
  }
  return broken === null ? EXIT.done : EXIT.refused
}

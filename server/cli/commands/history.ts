/** `leasehold history`: lists the history page by page, or verifies its hash chain. */

import { ChainVerifier, type EventBody } from '@leasehold/protocol'
import type { Body } from '../api/bodies.js'
import { chainHash } from '../api/chain-hash.js'
import type { HttpClient } from '../api/http-client.js'
import { clientFlags, connect } from '../flags/client.js'
import { CliError, command, EXIT, type Io } from '../framework/command.js'
import { parseTime } from '../framework/value-parsers.js'
import { cellsWithPrincipal, eventCells } from '../io/events.js'
import { Columns, formatDuration, jsonLine } from '../io/output.js'
import { leasePath } from './lease.js'

const PAGE_SIZE = 1_000
/** Limit of `--tail`, which buffers all of its events before printing the first. */
const TAIL_MAX = 100_000

export const history = command({
  name: 'history',
  summary: 'show or verify the history of changes to leases, quotas and pools',
  operands: [{ name: 'NAME', format: 'name', optional: true }],
  flags: {
    tail: { type: 'integer', min: 1, max: TAIL_MAX, help: 'show the last N changes' },
    since: {
      type: 'string',
      format: 'moment',
      help: 'show changes from this time on: 1h (ago), 03:00, 2026-11-22, "2026-11-22 18:18" (local time) or 2026-11-22T18:18:05Z',
    },
    until: { type: 'string', format: 'moment', help: 'show changes before this time (same formats as --since)' },
    reverse: { type: 'boolean', help: 'show the newest change first' },
    limit: {
      type: 'integer',
      min: 1,
      max: PAGE_SIZE,
      help: 'maximum number of changes (default: 100, or all with --since or --until)',
    },
    after: { type: 'string', value: 'CURSOR', help: 'start after this cursor, to continue from a previous page' },
    prefix: { type: 'string', format: 'prefix', help: 'without NAME: show only names with this prefix' },
    all: { type: 'boolean', help: 'fetch all pages, ignoring --limit' },
    verify: { type: 'boolean', help: 'verify the hash chain instead of listing changes' },
    ...clientFlags,
  },
  validate: ({ tail, after, limit, all }) => {
    const others = { after: after !== undefined, limit: limit !== undefined, all }
    const given = Object.entries(others).filter(([, isSet]) => isSet)
    return tail === undefined ? [] : given.map(([flag]) => `--tail and --${flag} cannot be combined`)
  },
  notes: [
    'Lists changes oldest first. Without NAME, covers all names. A time without a date means its latest occurrence.',
    '--json prints one page as the server returns it, or one change per line with --all, --since, --until or --tail.',
    '--verify always reads the whole history. If the chain is broken or events are missing, it prints where and exits 1.',
  ],
  async run({ settings, operands: [name = ''], io }) {
    const http = connect(settings, io)
    const { json, tail, since, until, limit, reverse } = settings
    if (settings.verify) return verify(http, json, io)
    const path = name === '' ? '/v1/history' : leasePath(name, '/history')
    const query = {
      after: settings.after,
      prefix: name === '' ? settings.prefix : undefined,
      since: since === undefined ? undefined : new Date(parseTime(since)).toISOString(),
      until: until === undefined ? undefined : new Date(parseTime(until)).toISOString(),
      order: reverse || tail !== undefined ? 'newest' : undefined,
    }
    const columns = new Columns(http.hasCredentials ? [...HEADER, 'BY'] : HEADER, io.color)
    const cells = http.hasCredentials ? cellsWithPrincipal : eventCells
    const lines = (events: readonly EventBody[]) =>
      json ? events.map((event) => `${JSON.stringify(event)}\n`).join('') : columns.lines(events.map(cells))
    const pages = new HistoryPages(http, (gap) => io.err(`warning: ${describeGap(gap)}\n`))
    if (tail !== undefined) {
      const events = await takeNewest(tail, pages.all(path, { ...query, limit: Math.min(tail, PAGE_SIZE) }))
      await io.out(lines(reverse ? events : events.reverse()))
      return EXIT.ok
    }
    if (settings.all || ((since ?? until) !== undefined && limit === undefined)) {
      for await (const { events } of pages.all(path, { ...query, limit: PAGE_SIZE })) await io.out(lines(events))
      return EXIT.ok
    }
    const response = await pages.one(path, { ...query, limit: limit ?? 100 })
    await io.out(json ? jsonLine(response) : lines(response.body.events))
    if (!json && response.body.next !== null)
      io.err(`more: --after ${response.body.next}, or --all; the newest: --tail N\n`)
    return EXIT.ok
  },
})

const describeGap = ({ first, last }: Gap): string => `changes ${first} to ${last} are missing on this member`

const HEADER = ['AT', 'CHANGE', 'NAME', 'HOLDER', 'TOKEN', 'WHY']

/** Collects the newest `count` events, newest first. */
async function takeNewest(count: number, newestFirst: AsyncIterable<Body<'Events'>>): Promise<EventBody[]> {
  const found: EventBody[] = []
  for await (const { events } of newestFirst) {
    found.push(...events.slice(0, count - found.length))
    if (found.length >= count) break
  }
  return found
}

/**
 * Fails if the caller may read only part of the history, because the gaps would look like corruption. Older servers
 * have no such route, and return everything.
 */
async function requireFullAccess(http: HttpClient): Promise<void> {
  const { body } = await http.request<Partial<Body<'WhoAmI'>>>({
    method: 'GET',
    path: '/v1/access/whoami',
    expect: [404],
  })
  if (body.rules?.some(({ prefix, verbs }) => prefix === '' && verbs.includes('history:read')) === false)
    throw new CliError(EXIT.rejected, '--verify requires history:read on all names (FORBIDDEN)')
}

async function verify(http: HttpClient, json: boolean, io: Io): Promise<number> {
  await requireFullAccess(http)
  const startMs = performance.now()
  const verifier = new ChainVerifier(chainHash)
  const gaps: Gap[] = []
  for await (const body of new HistoryPages(http).all('/v1/history', { limit: PAGE_SIZE })) {
    for (const event of body.events) {
      const gap = body.gaps?.find(
        ({ first, last }) => last === event.seq - 1 && first <= (verifier.lastSeq || first) + 1,
      )
      if (gap !== undefined) gaps.push(gap)
      if (!verifier.add(event, gap !== undefined)) break
    }
    if (verifier.broken !== null) break
    // No event follows a gap at the very end.
    if (body.next === null) gaps.push(...(body.gaps ?? []).filter(({ first }) => first > verifier.lastSeq))
  }
  const { events, firstSeq, lastSeq, lastHash, anchor, broken } = verifier
  const verified = broken === null && gaps.length === 0
  if (!json) for (const gap of gaps) io.out(`INCOMPLETE: ${describeGap(gap)}\n`)
  const verdict = { verified, events, firstSeq, lastSeq, lastHash, anchor, broken, ...(gaps.length > 0 && { gaps }) }
  if (json) io.out(`${JSON.stringify(verdict)}\n`)
  else if (broken !== null) io.out(`BROKEN at seq ${broken.seq}: ${broken.why}\n`)
  else if (!verified) io.out(`the other ${events} changes are intact; verify another member, which may have the rest\n`)
  else if (events === 0) io.out('verified: the history is empty\n')
  else {
    const since = anchor === null ? 'from the first change' : `from the anchor ${anchor}: earlier changes were trimmed`
    const took = formatDuration(performance.now() - startMs)
    io.out(
      `verified ${events} ${events === 1 ? 'change' : 'changes'} (seq ${firstSeq} to ${lastSeq}, ${since}) in ${took}\nlast hash ${lastHash}\n`,
    )
  }
  return verified ? EXIT.ok : EXIT.rejected
}

type Gap = NonNullable<Body<'Events'>['gaps']>[number]

/** Query parameters of a history request. */
type PageQuery = Readonly<Record<string, string | number | undefined>>

/** Fetches pages of the history, and continues across the gaps that the member reports. */
class HistoryPages {
  readonly #http: HttpClient
  readonly #onGap: (gap: Gap) => void
  /** The first event of each gap that was reported. It stays the same while the gap is being filled. */
  readonly #reported = new Set<number>()

  constructor(http: HttpClient, onGap: (gap: Gap) => void = () => {}) {
    this.#http = http
    this.#onGap = onGap
  }

  async one(path: string, params: PageQuery) {
    const query = new URLSearchParams()
    for (const [key, value] of Object.entries(params)) if (value !== undefined) query.set(key, String(value))
    // Older members reject the parameter, and report no gaps.
    if (this.#reported.size > 0) query.set('gaps', 'skip')
    const response = await this.#http.request<Body<'Events'>>({ method: 'GET', path: `${path}?${query}` })
    for (const gap of response.body.gaps ?? []) {
      if (!this.#reported.has(gap.first)) this.#onGap(gap)
      this.#reported.add(gap.first)
    }
    return response
  }

  async *all(path: string, first: PageQuery): AsyncGenerator<Body<'Events'>> {
    for (let next = first; ; ) {
      const { body } = await this.one(path, next)
      yield body
      if (body.next === null) return
      next = { ...first, after: body.next }
    }
  }
}

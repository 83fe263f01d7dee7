import { createHash } from 'node:crypto'
import {
  type ChainedEvent,
  clusterMs,
  eventBytes,
  fencingToken,
  type HistoryEvent,
  historySeq,
  term,
  wallMs,
} from '@leasehold/protocol'
import t from '#tap'
import { checkKillHistory, localDeadlineMs } from './checker.js'
import type { KillHistory, KillOp, Outcome, RecordedRequest } from './history.js'

type Line = readonly [
  type: HistoryEvent['type'],
  cause: HistoryEvent['cause'],
  name: string,
  holder: string,
  token: number,
]

function chainEvents(lines: readonly Line[]): ChainedEvent[] {
  let previousHash = '0'.repeat(64)
  return lines.map(([type, cause, name, holder, token], i) => {
    const ending =
      type === 'released' || type === 'expired' || type === 'revoked' || type === 'transferred' ? type : null
    const event: HistoryEvent = {
      seq: historySeq(i + 1),
      type,
      name,
      holder,
      token: fencingToken(token),
      reason: ending,
      cause,
      principal: holder,
      wallMs: wallMs(0),
      clusterMs: clusterMs(i),
      member: 'm',
      term: term(1),
      renewals: 0,
      vacant: false,
    }
    const hash = createHash('sha256').update(Buffer.from(previousHash, 'hex')).update(eventBytes(event)).digest('hex')
    const linked = { ...event, previousHash, hash }
    previousHash = hash
    return linked
  })
}

function request(
  op: KillOp,
  holder: string,
  atMs: number,
  outcome: Outcome | null,
  overrides: Partial<RecordedRequest> = {},
): RecordedRequest {
  return {
    op,
    name: 'n',
    holder,
    token: null,
    to: null,
    firstSentMs: atMs,
    sentMs: atMs,
    answeredMs: outcome === null ? null : atMs + 5,
    outcome,
    ...overrides,
  }
}

const granted = (token: number, remainingMs = 1_000): Outcome => ({ kind: 'granted', token, remainingMs })

/** a holds, renews and releases; b acquires, then transfers to c, who claims. */
const EVENTS: readonly Line[] = [
  ['granted', 'acquire', 'n', 'a', 1],
  ['released', 'release', 'n', 'a', 1],
  ['granted', 'acquire', 'n', 'b', 2],
  ['transferred', 'transfer', 'n', 'b', 2],
  ['offered', 'transfer', 'n', 'c', 3],
  ['granted', 'claim', 'n', 'c', 3],
]
const REQUESTS: readonly RecordedRequest[] = [
  request('acquire', 'a', 0, granted(1)),
  request('renew', 'a', 500, granted(1), { token: 1 }),
  request('release', 'a', 700, { kind: 'ended' }, { token: 1 }),
  request('acquire', 'b', 720, granted(2)),
  request('acquire', 'c', 730, { kind: 'offered', token: 3 }, { answeredMs: 805 }),
  request('transfer', 'b', 800, { kind: 'ended' }, { token: 2, to: 'c' }),
  request('renew', 'c', 810, granted(3), { token: 3 }),
  request('renew', 'c', 900, null, { token: 3 }),
]
const READS = [{ name: 'n', token: 3, sentMs: 850, answeredMs: 860 }]
const GOOD: KillHistory = { requests: REQUESTS, reads: READS, events: chainEvents(EVENTS) }

const without = (index: number): KillHistory => ({ ...GOOD, events: chainEvents(EVENTS.filter((_, i) => i !== index)) })
const withRequests = (...more: RecordedRequest[]): KillHistory => ({ ...GOOD, requests: [...REQUESTS, ...more] })

t.test('accepts a correct history', async (t) => {
  t.same(checkKillHistory(GOOD), [])
})

t.test('the local deadline is earlier than the expiry on the server', async (t) => {
  t.equal(localDeadlineMs(100, 1_000), 100 + 985 - 2)
})

const BAD_HISTORIES: Record<string, [KillHistory, RegExp]> = {
  'an acknowledged grant that is missing from the history': [without(0), /^missing: n was granted to a under 1/],
  'an acknowledged release that is missing from the history': [without(1), /^missing: n under 1 was released/],
  'a release that a later event undoes': [
    { ...GOOD, events: chainEvents([...EVENTS, ['expired', 'ttl', 'n', 'a', 1]]) },
    /^missing: n under 1 was released, .* last event is expired/,
  ],
  'an acknowledged transfer that is missing from the history': [without(3), /^missing: n under 2 was transferred/],
  'a transfer without its offer': [without(4), /and not offered to c/],
  'an acknowledged claim that is missing from the history': [without(5), /^missing: n was granted to c/],
  'a released lease that reappears': [
    { ...GOOD, reads: [{ name: 'n', token: 1, sentMs: 3_000, answeredMs: 3_001 }] },
    /^undone: n is under 1/,
  ],
  'a lease that is gone while its holder relies on it': [
    { ...GOOD, reads: [{ name: 'n', token: null, sentMs: 900, answeredMs: 910 }] },
    /^missing: n is under null, while c relies on 3/,
  ],
  'a fencing token that decreases in the history': [
    { ...GOOD, events: chainEvents([...EVENTS, ['granted', 'acquire', 'm', 'd', 2]]) },
    /^token order: event 7 gives token 2 after 3/,
  ],
  'a fencing token with two owners': [
    { ...GOOD, events: chainEvents([...EVENTS, ['released', 'release', 'm', 'd', 3]]) },
    /^token order: token 3 belongs to both n c and m d/,
  ],
  'a fencing token that does not exceed one returned before it was requested': [
    withRequests(request('acquire', 'a', 5_000, granted(1))),
    /^token order: token 1 was requested after 3 was returned/,
  ],
  'a lease that expired while its holder relied on it': [
    withRequests(request('renew', 'c', 1_000, { kind: 'lost', token: 3, reason: 'expired' }, { token: 3 })),
    /^early: n under 3 was expired \d+ ms too early/,
  ],
  'two holders of the same lease': [
    {
      ...GOOD,
      events: chainEvents([...EVENTS, ['expired', 'ttl', 'n', 'c', 3], ['granted', 'acquire', 'n', 'd', 4]]),
      requests: [...REQUESTS, request('acquire', 'd', 1_000, granted(4))],
    },
    /^holders: n under 3 and 4: 2 holders, but one has slots 1/,
  ],
  'a history with an altered event': [
    { ...GOOD, events: GOOD.events.map((event) => (event.seq === 3 ? { ...event, holder: 'z' } : event)) },
    /^chain: event 3/,
  ],
  'a history that lacks its first event': [
    { ...GOOD, events: GOOD.events.slice(1) },
    /^chain: the history begins at event 2/,
  ],
}

for (const [defect, [history, pattern]] of Object.entries(BAD_HISTORIES)) {
  t.test(`detects ${defect}`, async (t) => {
    const violations = checkKillHistory(history)
    t.ok(
      violations.some((line) => pattern.test(line)),
      violations.join('\n') || 'no violation was reported',
    )
  })
}

t.test('does not report a late expiry or a release with an unknown outcome', async (t) => {
  const late = request('renew', 'c', 4_000, { kind: 'lost', token: 3, reason: 'expired' }, { token: 3 })
  t.same(checkKillHistory(withRequests(late)), [], 'an expiry after the local deadline')
  const unknown = request('release', 'c', 950, null, { token: 3 })
  const free = { name: 'n', token: null, sentMs: 990, answeredMs: 995 }
  t.same(
    checkKillHistory({ ...withRequests(unknown), reads: [free] }),
    [],
    'a release whose outcome is unknown may have happened',
  )
})

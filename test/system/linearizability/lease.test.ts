/** Tests the lease model on small valid and invalid histories, including the counterexamples that it reports. */
import t from '#tap'
import { checkLinearizability } from './check.js'
import { pairOperations } from './history.js'
import { checkLeaseEvents, type LeaseEvent } from './lease-events.js'
import { readLines } from './lines.js'
import { MODELS } from './models.js'

const LIMITS = { stepsMax: 1_000_000, timedOut: () => false }

/** One operation with its call time, return time, input and result. Without a result, its outcome is unknown. */
type Step = readonly [calledMs: number, endedMs: number, f: string, input: object | null, result?: unknown]

function verdictOf(...steps: readonly Step[]): string {
  const lines = steps.flatMap(([calledMs, endedMs, f, value, result], process) => {
    const call = { at: calledMs, text: { type: 'invoke', process, f, value, time: calledMs } }
    const end = { at: endedMs + 0.5, text: { type: 'ok', process, f, value: result, time: endedMs } }
    return result === undefined ? [call] : [call, end]
  })
  lines.sort((a, b) => a.at - b.at)
  const text = lines.map((line) => `${JSON.stringify(line.text)}\n`).join('')
  const { lines: read, errors } = readLines(new TextEncoder().encode(text))
  const paired = pairOperations(read, MODELS.lease!)
  const messages = [...errors, ...paired.errors].map(({ message }) => message)
  if (messages.length > 0) return messages.join('; ')
  const { verdict, reasons } = checkLinearizability(MODELS.lease!, paired.history, LIMITS)
  return verdict === 'linearizable' ? verdict : [verdict, ...reasons].join('\n')
}

const acquire = (atMs: number, result: unknown, more: object = {}): Step => [
  atMs,
  atMs + 1,
  'acquire',
  { ttlMs: 1_000, ...more },
  result,
]
/** An acquire that is queued under `ticket` at `fromMs`, and an await that returns `result` at `untilMs`. */
const waits = (ticket: string, fromMs: number, untilMs: number, result: unknown, more: object = {}): Step[] => [
  [fromMs, fromMs + 1, 'acquire', { ttlMs: 1_000, waitMs: 9_000, ticket, ...more }, 'queued'],
  [fromMs, untilMs, 'await', { ticket }, result],
]
const release = (atMs: number, token: number, result: unknown = true): Step => [
  atMs,
  atMs + 1,
  'release',
  { token },
  result,
]
const transfer = (atMs: number, token: number, to: string): Step => [atMs, atMs + 1, 'transfer', { token, to }, true]
const get = (atMs: number, result: unknown): Step => [atMs, atMs + 1, 'get', null, result]
const renew = (atMs: number, token: number, result: boolean): Step => [
  atMs,
  atMs + 1,
  'renew',
  { token, ttlMs: 1_000 },
  result,
]
const offer = (token: number) => ({ token, claimWithinMs: 1_000 })

t.test('a transfer offers a new fencing token to the named waiter', async (t) => {
  const before = [acquire(0, 5), ...waits('x', 10, 60, offer(6), { holder: 'x' }), transfer(50, 5, 'x')]
  t.equal(verdictOf(...before, renew(70, 6, true), get(80, 6)), 'linearizable')
  t.match(verdictOf(...before, get(80, 5)), /^not linearizable[\s\S]*finds it held under token 5/)
  t.match(verdictOf(...before, renew(80, 5, true)), /^not linearizable[\s\S]*renews token 5/)
  const same = [acquire(0, 5), ...waits('x', 10, 60, offer(5), { holder: 'x' }), transfer(50, 5, 'x')]
  t.match(verdictOf(...same), /^not linearizable[\s\S]*gets token 5/)
  const another = [acquire(0, 5), ...waits('y', 10, 60, offer(6), { holder: 'y' }), transfer(50, 5, 'x')]
  t.match(verdictOf(...another, get(70, 6), renew(80, 6, true), release(90, 5)), /^not linearizable/)
})

t.test('a transferred lease cannot be released or transferred to another holder', async (t) => {
  const before = [acquire(0, 5), transfer(50, 5, 'x')]
  t.match(verdictOf(...before, release(60, 5)), /^not linearizable[\s\S]*releases token 5/)
  t.match(verdictOf(...before, transfer(60, 5, 'y')), /^not linearizable[\s\S]*transfers token 5 to y/)
  t.equal(verdictOf(...before, transfer(60, 5, 'x')), 'linearizable', 'a repeated transfer to the same holder succeeds')
})

t.test('waiters are served by priority, then in arrival order', async (t) => {
  const queue = (a: unknown, b: unknown, more: object = {}) => [
    acquire(0, 1),
    ...waits('a', 10, 200, a),
    ...waits('b', 20, 200, b, more),
    release(100, 1),
    get(150, 2),
  ]
  t.equal(verdictOf(...queue(offer(2), null)), 'linearizable')
  t.equal(verdictOf(...queue(null, offer(2))), 'linearizable', 'the first one may have left')
  t.equal(verdictOf(...queue(offer(3), offer(2), { priority: 1 }), release(160, 2)), 'linearizable')
  t.match(
    verdictOf(...queue(offer(3), offer(2)), release(160, 2)),
    /^not linearizable[\s\S]*waits under ticket a and gets token 3/,
  )
  t.match(
    verdictOf(...queue(offer(2), offer(3), { priority: 1 }), release(160, 2)),
    /^not linearizable[\s\S]*waits under ticket b and gets token 3/,
  )
})

t.test('an acquire that does not wait cannot overtake a waiter', async (t) => {
  const before = [acquire(0, 1), ...waits('a', 10, 400, offer(3)), release(100, 1)]
  t.match(verdictOf(...before, acquire(200, 2), release(300, 2)), /^not linearizable[\s\S]*waits under ticket a/)
  t.equal(verdictOf(...before, acquire(200, null)), 'linearizable')
})

t.test('a waiter is granted the lease only once, and only when it is free', async (t) => {
  t.match(verdictOf(acquire(0, 1), ...waits('a', 10, 200, offer(2)), get(300, 1)), /^not linearizable/)
  const once = [acquire(0, 1), ...waits('a', 10, 200, offer(2)), release(100, 1), release(210, 2)]
  t.equal(verdictOf(...once), 'linearizable')
  t.match(verdictOf(...once, [220, 300, 'await', { ticket: 'a' }, offer(3)]), /^not linearizable[\s\S]*gets token 3/)
  t.match(verdictOf(...waits('a', 10, 200, null)), /^not linearizable/, 'an acquire of a free lease is never queued')
})

t.test('waiting acquires without a ticket may be granted in any order', async (t) => {
  const waitingAcquire = (fromMs: number, untilMs: number, result: unknown): Step => [
    fromMs,
    untilMs,
    'acquire',
    { ttlMs: 1_000, waitMs: 9_000 },
    result,
  ]
  const before = [acquire(0, 1), release(100, 1), release(190, 2)]
  t.equal(verdictOf(...before, waitingAcquire(10, 300, offer(3)), waitingAcquire(20, 150, offer(2))), 'linearizable')
  t.match(
    verdictOf(acquire(0, 1), waitingAcquire(10, 90, 2), release(100, 1)),
    /^not linearizable[\s\S]*waiting if necessary/,
  )
})

t.test('a revoked lease is free', async (t) => {
  const revoke = (atMs: number, result: unknown): Step => [atMs, atMs + 1, 'revoke', null, result]
  t.equal(verdictOf(acquire(0, 1), revoke(10, 1), renew(20, 1, false), acquire(30, 2)), 'linearizable')
  t.match(verdictOf(acquire(0, 1), revoke(10, 1), renew(20, 1, true)), /^not linearizable[\s\S]*renews token 1/)
  t.match(
    verdictOf(acquire(0, 1), revoke(10, null), get(20, 1)),
    /^not linearizable[\s\S]*revokes it and finds it free/,
  )
  t.match(verdictOf(acquire(0, 1), revoke(10, 2)), /^not linearizable[\s\S]*revokes it from token 2/)
})

t.test('a lease cannot expire before its TTL, nor an offer before its claim window ends', async (t) => {
  t.match(verdictOf(acquire(0, 1), acquire(900, 2)), /^not linearizable[\s\S]*gets token 2/)
  t.equal(verdictOf(acquire(0, 1), acquire(1_100, 2)), 'linearizable')
  const soon = (claimWithinMs: number) => [
    acquire(0, 1),
    ...waits('a', 10, 101, { token: 2, claimWithinMs }),
    release(100, 1),
    acquire(500, 3),
  ]
  t.equal(verdictOf(...soon(300)), 'linearizable')
  t.match(verdictOf(...soon(600)), /^not linearizable[\s\S]*gets token 3/)
})

t.test('lock-delay blocks grants after expiry or revocation', async (t) => {
  const delayed = { lockDelayMs: 500 }
  const revoke: Step = [10, 11, 'revoke', null, 1]
  t.match(verdictOf(acquire(0, 1, delayed), revoke, acquire(400, 2)), /^not linearizable[\s\S]*gets token 2/)
  t.equal(verdictOf(acquire(0, 1, delayed), revoke, acquire(400, null), acquire(600, 2)), 'linearizable')
  t.match(verdictOf(acquire(0, 1), revoke, acquire(400, null)), /^not linearizable[\s\S]*finds it held/)
  t.equal(
    verdictOf(acquire(0, 1, delayed), release(10, 1), acquire(20, 2)),
    'linearizable',
    'a release has no lock-delay',
  )
  t.match(verdictOf(acquire(0, 1, delayed), acquire(1_200, 2)), /^not linearizable/)
})

const shares = (atMs: number, token: number, slot: number, slots: number, more: object = {}): Step =>
  acquire(atMs, { token, slot }, { slots, ...more })
const revokes = (atMs: number, token: number | null, result?: unknown): Step => [
  atMs,
  atMs + 1,
  'revoke',
  token === null ? null : { token },
  result,
]
const offerOf = (token: number, slot: number) => ({ ...offer(token), slot })
const TWO_OF_TWO = [shares(0, 1, 0, 2), shares(10, 2, 1, 2)]
const TWO_OF_NINE = [shares(0, 1, 0, 9), shares(10, 2, 1, 9)]
const DELAYED_OF_TWO = [shares(0, 1, 0, 2, { lockDelayMs: 500 }), shares(10, 2, 1, 9), revokes(20, 1, 1)]
const WRITER_WAITS = [shares(0, 1, 0, 9), ...waits('w', 10, 400, offer(3)), release(200, 1), release(210, 2)]
/** The waiter ahead of the recipient is served last, so only the transfer can explain token 4. */
const transferTo = (slots: number, slot: number, token: number): Step[] => [
  ...TWO_OF_NINE,
  shares(20, 3, 2, 9),
  ...waits('y', 25, 5_000, offer(5)),
  release(30, 2),
  ...waits('x', 40, 60, offerOf(4, slot), { holder: 'x', slots }),
  transfer(50, token, 'x'),
  get(70, [4 - token, 4]),
]

/** Each rule, with a history that obeys it and similar ones that break it. */
const SLOT_RULES: Readonly<Record<string, readonly [valid: Step[], ...invalid: Step[][]]>> = {
  'the holders number at most the slots of the requester': [
    [...TWO_OF_NINE, acquire(20, 3, { slots: 3 })],
    [...TWO_OF_NINE, acquire(20, 3, { slots: 2 })],
    [shares(0, 1, 1, 9), acquire(20, 3)],
  ],
  'the holders number at most the slots of every holder': [
    [shares(0, 1, 0, 3), shares(10, 2, 1, 9), shares(20, 3, 2, 9)],
    [shares(0, 1, 0, 2), shares(10, 2, 1, 9), shares(20, 3, 2, 9)],
    [acquire(0, 1), shares(10, 2, 1, 9)],
  ],
  'a slot is unique, and below its slots': [
    [...TWO_OF_TWO, release(20, 1), shares(30, 3, 0, 2)],
    [...TWO_OF_TWO, release(20, 1), shares(30, 3, 1, 2)],
    [...TWO_OF_TWO, release(20, 1), shares(30, 3, 2, 2)],
  ],
  'tokens increase across slots': [TWO_OF_TWO, [shares(0, 2, 0, 2), shares(10, 1, 1, 2)]],
  'each grant has its own TTL': [
    [...TWO_OF_TWO, renew(900, 1, true), shares(1_200, 3, 1, 2), renew(1_300, 1, true)],
    [...TWO_OF_TWO, renew(900, 1, true), shares(1_200, 3, 0, 2)],
    [...TWO_OF_TWO, shares(1_200, 3, 1, 2), renew(1_300, 2, true)],
  ],
  'grants that outlive their TTL still obey the bound': [
    [...TWO_OF_TWO, shares(1_200, 3, 2, 3), renew(1_300, 2, true)],
    [...TWO_OF_TWO, shares(1_200, 3, 2, 3), renew(1_300, 2, true), renew(1_310, 1, true)],
    [...TWO_OF_TWO, shares(1_200, 3, 2, 3), get(1_300, [1, 2, 3])],
  ],
  'a read lists exactly the live tokens': [
    [...TWO_OF_TWO, get(20, [1, 2]), release(30, 1), get(40, [2])],
    [...TWO_OF_TWO, get(20, 1)],
    [...TWO_OF_TWO, release(30, 1), get(40, [1, 2])],
    [...TWO_OF_TWO, release(30, 1), get(40, null)],
  ],
  'a release can be repeated after that of another slot': [
    [...TWO_OF_TWO, release(20, 1), release(30, 2), release(40, 1)],
    [...TWO_OF_TWO, revokes(20, 1, 1), release(30, 2), release(40, 1)],
  ],
  'a revoke with a token ends only that grant': [
    [...TWO_OF_TWO, revokes(20, 2, 2), revokes(30, 2, null), get(40, [1])],
    [...TWO_OF_TWO, revokes(20, 2, 2), renew(30, 2, true)],
    [...TWO_OF_TWO, revokes(20, 2, 2), renew(30, 1, false)],
    [...TWO_OF_TWO, revokes(20, 2, 1)],
    [...TWO_OF_TWO, revokes(20, 2, null)],
    [...TWO_OF_TWO, revokes(20, 2), get(30, null)],
  ],
  'a revoke without a token ends all grants, and returns the oldest': [
    [...TWO_OF_TWO, revokes(20, null, 1), acquire(30, 3)],
    [...TWO_OF_TWO, revokes(20, null, 1), renew(30, 2, true)],
    [...TWO_OF_TWO, revokes(20, null, 2)],
    [...TWO_OF_TWO, revokes(20, null), get(30, [2])],
  ],
  'a lock-delay keeps its slot and its slots': [
    [...DELAYED_OF_TWO, get(30, [2]), shares(600, 3, 0, 9), shares(610, 4, 2, 9)],
    [...DELAYED_OF_TWO, shares(400, 3, 2, 9)],
    [...DELAYED_OF_TWO, release(30, 2), shares(400, 3, 0, 9)],
  ],
  'an unclaimed offer counts as a holder': [
    [shares(0, 1, 0, 9), ...waits('a', 10, 20, offerOf(2, 1), { slots: 3 }), shares(30, 3, 2, 9)],
    [shares(0, 1, 0, 9), ...waits('a', 10, 20, offerOf(2, 1), { slots: 2 }), shares(30, 3, 2, 9)],
  ],
  'a transfer keeps the slot, and obeys the slots of its recipient': [
    transferTo(3, 2, 3),
    transferTo(3, 1, 3),
    transferTo(2, 2, 3),
    transferTo(1, 0, 1),
  ],
  'only a higher priority overtakes a waiting writer': [
    [...WRITER_WAITS, shares(100, 2, 1, 9, { priority: 1 })],
    [...WRITER_WAITS, shares(100, 2, 1, 9)],
  ],
  'an acquire with an unknown outcome explains a new token, but not one that has ended': [
    [acquire(0, undefined, { slots: 9 }), shares(10, 2, 1, 9), get(20, [1, 2])],
    [shares(10, 2, 1, 9), get(20, [1, 2])],
    [acquire(0, undefined, { slots: 9 }), ...TWO_OF_NINE, release(20, 1), get(30, [1, 2])],
    [acquire(0, undefined, { slots: 9 }), acquire(10, 2), get(20, [1, 2])],
  ],
}

for (const [rule, [valid, ...invalid]] of Object.entries(SLOT_RULES)) {
  t.test(rule, async (t) => {
    t.equal(verdictOf(...valid), 'linearizable')
    for (const [at, steps] of invalid.entries()) t.match(verdictOf(...steps), /^not linearizable/, `history ${at + 1}`)
  })
}

t.test('a hundred shared acquires of unknown outcome do not hide a violation', async (t) => {
  const unknown = Array.from({ length: 100 }, (_, i) => acquire(0, undefined, { slots: 2 + i }))
  t.match(verdictOf(...unknown, ...TWO_OF_TWO, shares(20, 3, 2, 3)), /^not linearizable[\s\S]*gets token 3 in slot 2/)
})

t.test('events must obey the bound, keep a transferred slot, and be vacant only if no grant remains', async (t) => {
  const terms = new Map([1, 2, 3, 4].map((token) => [token, { slot: (token - 1) % 3, slots: token === 1 ? 2 : 3 }]))
  /** Each event is `type cause token`, with `vacant` appended if it is. */
  const check = (...lines: string[]): string => {
    const events = ['granted acquire 1', 'granted acquire 2', ...lines].map((line, at) => {
      const [type, cause, token, vacant] = line.split(' ')
      return { seq: at + 1, type, cause, name: 'a', token: Number(token), vacant: vacant !== undefined } as LeaseEvent
    })
    return checkLeaseEvents(events, terms).join('\n')
  }
  t.equal(check('revoked revoke 1', 'revoked revoke 2 vacant'), '')
  t.equal(check('expired ttl 1', 'released release 2', 'offered queue 3', 'granted claim 3'), '')
  t.equal(check('transferred transfer 1', 'offered transfer 4'), '')
  t.match(check('offered queue 3'), /^event 3 .*3 holders, but one has slots 2$/)
  t.match(check('released release 1 vacant'), /vacant, but tokens 2 remain$/)
  t.match(check('released release 1', 'released release 2'), /not vacant, but no grant or offer remains$/)
  t.match(check('released release 1', 'expired ttl 1'), /neither held nor offered$/)
  t.match(check('transferred transfer 1', 'offered transfer 3'), /the slot changes from 0 to 2$/)
  t.match(check('transferred transfer 1'), /no offer follows$/)
})

t.test('rejects operations that do not match the documented format', async (t) => {
  t.match(verdictOf([0, 1, 'transfer', { token: 1 }, true]), /^transfer must be invoked with {"token", "to"}/)
  t.match(verdictOf(acquire(0, 1, { ticket: 'a' })), /^ticket requires waitMs/)
  t.match(verdictOf(acquire(0, 'queued', { waitMs: 5 })), /^acquire must return a token or null, an offer/)
  t.match(verdictOf(acquire(0, offer(1))), /^acquire must return a token or null/)
  for (const slots of [0, 10_001]) t.match(verdictOf(acquire(0, 1, { slots })), /^slots must be an integer from 1/)
  t.match(verdictOf(shares(0, 1, -1, 2)), /^acquire must return a token or null.*"slot"/)
  t.match(verdictOf(get(0, [2, 1])), /^get must return a token or null, or an array of at most 10000 increasing/)
  t.match(verdictOf(acquire(0, 1, { holder: '' })), /^holder must be a string/)
  t.match(verdictOf([0, 1, 'await', { ticket: 'a' }, { token: 1 }]), /^await must return a token or null, an offer/)
})

/** Tests the lease model on small valid and invalid histories, including the counterexamples that it reports. */
import t from 'tap'
import { checkLinearizability } from './check.js'
import { pairOperations } from './history.js'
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

t.test('rejects operations that do not match the documented format', async (t) => {
  t.match(verdictOf([0, 1, 'transfer', { token: 1 }, true]), /^transfer must be invoked with {"token", "to"}/)
  t.match(verdictOf(acquire(0, 1, { ticket: 'a' })), /^ticket requires waitMs/)
  t.match(verdictOf(acquire(0, 'queued', { waitMs: 5 })), /^acquire must return a token or null, an offer/)
  t.match(verdictOf(acquire(0, offer(1))), /^acquire must return a token or null/)
  t.match(verdictOf(acquire(0, 1, { holder: '' })), /^holder must be a string/)
  t.match(verdictOf([0, 1, 'await', { ticket: 'a' }, { token: 1 }]), /^await must return a token or null, an offer/)
})

import t from '#tap'
import { eventsOf, journal, TTL_MS, valid, work } from './example-journals.js'
import type { Entry, Failure, Journal, Span } from './journal.js'
import { checkProgress, STALL_ERROR_MS } from './progress-checker.js'
import type { GrantEvent } from './safety-checker.js'

const failure: Failure = { type: 'failure', job: 'lock', fromMs: 50_000, toMs: 60_000, error: 'UNREACHABLE' }
const FAILED = { violations: ['progress: at 60000, lock of a failed: UNREACHABLE'], judged: 0, excused: 0 }
const EXCUSED = { violations: [], judged: 0, excused: 1 }

const check = (journals: Journal[], outages: Span[] = [], end: GrantEvent['type'] = 'released') =>
  checkProgress({ journals, events: eventsOf(journals, end), outages, ttlMs: TTL_MS })
const stall = (fromMs: number, ms: number): Entry => ({ type: 'stall', fromMs, toMs: fromMs + ms })

t.test('only an outage that overlaps a call excuses its failure', async (t) => {
  const during = (fromMs: number, toMs: number) => check([journal('a', failure)], [{ fromMs, toMs }])
  t.same(check([journal('a', failure)]), FAILED)
  t.same(during(0, 49_999), FAILED)
  t.same(during(60_001, 70_000), FAILED)
  t.same(during(0, 50_000), EXCUSED)
  t.same(during(60_000, 70_000), EXCUSED)
  t.same(during(55_000, 55_001), EXCUSED)
})

t.test('only a stall of the same process, for over a twentieth of the TTL, excuses a failure', async (t) => {
  const harmlessMs = TTL_MS / 20 + STALL_ERROR_MS
  const manyHarmless = Array.from({ length: 8 }, (_, at) => stall(50_000 + at * harmlessMs, harmlessMs))
  t.same(check([journal('a', manyHarmless, failure)]), FAILED)
  t.same(check([journal('a', stall(50_000, harmlessMs + 1), failure)]), EXCUSED)
  t.same(check([journal('a', stall(0, TTL_MS), failure)]), FAILED)
  t.same(check([journal('a', failure), journal('b', stall(50_000, TTL_MS))]), FAILED)
  t.same(check([{ ...journal('a', failure), killedMs: 60_001 }]), FAILED, 'a later kill is no excuse')
})

t.test('every grant must be released or transferred', async (t) => {
  const holder = journal('a', work(1, 50_000, 51_000))
  const left = ['progress: at 50000, a under lock with token 1 did not release it']
  for (const end of ['released', 'transferred'] as const)
    t.same(check([holder], [], end), { violations: [], judged: 1, excused: 0 })
  for (const end of ['granted', 'expired'] as const) t.same(check([holder], [], end).violations, left)
  t.same(check([{ ...holder, killedMs: 61_001 }], [], 'expired').violations, left)
  t.same(check([holder], [{ fromMs: 0, toMs: 39_999 }], 'expired').violations, left)
})

t.test('a grant is not judged if a fault came within a TTL of its end', async (t) => {
  const unjudged = { violations: [], judged: 0, excused: 0 }
  const holder = journal('a', work(1, 50_000, 51_000))
  t.same(check([holder], [{ fromMs: 0, toMs: 40_000 }], 'expired'), unjudged)
  t.same(check([holder], [{ fromMs: 61_000, toMs: 70_000 }], 'expired'), unjudged)
  t.same(check([{ ...journal('a', valid(1, 0)), killedMs: 10 }], [], 'expired'), unjudged)
  const survivor = journal('a', valid(1, 0), work(1, 50_000, 51_000))
  t.equal(
    check([survivor], [{ fromMs: 0, toMs: 1_000 }], 'expired').violations.length,
    1,
    'an earlier one is no excuse',
  )
})

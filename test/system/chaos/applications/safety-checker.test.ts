import t from '#tap'
import { GROUP } from './balance.js'
import { eventsOf, journal, TTL_MS, valid, work } from './example-journals.js'
import type { Journal } from './journal.js'
import { checkSafety } from './safety-checker.js'

const check = (...journals: Journal[]): string[] => checkSafety(journals, eventsOf(journals, 'granted'))
const slot = (slot: number, slots: number) => ({ slot, slots })

t.test('work under an exclusive lease must not overlap', async (t) => {
  const first = journal('a', work(1, 0, 100))
  t.same(check(first, journal('b', work(2, 100, 200))), [])
  t.same(check(first, journal('b', work(2, 50, 200, { name: 'other' }))), [])
  t.same(check(first, journal('b', work(2, 99, 200))), [
    'holders: at 99, 2 holders, but one has slots 1: a under lock with token 1 and b under lock with token 2',
  ])
  t.match(check(journal('a', work(1, 0, 100), work(2, 99, 200))), [/^holders: /], 'nor within one process')
})

t.test('stalled or killed work relies on its lease for as long as it was promised', async (t) => {
  for (const entries of [[valid(1, 0)], work(1, 0, 5 * TTL_MS)]) {
    const next = (fromMs: number) => journal('b', work(2, fromMs, fromMs + 1))
    t.same(check(journal('a', entries), next(TTL_MS)), [])
    t.match(check(journal('a', entries), next(TTL_MS - 1)), [/^holders: /])
    t.match(check(journal('a', entries, valid(1, 500)), next(TTL_MS)), [/^holders: /], 'a renewal extends the promise')
  }
  const late = journal('a', valid(1, 2 * TTL_MS, { toMs: TTL_MS }))
  t.same(check(late, journal('b', work(2, 1.5 * TTL_MS, 3 * TTL_MS))), [], 'a promise can run out during the check')
})

t.test('holders of a shared lease stay within the slots of each, and in distinct slots', async (t) => {
  const [a, b] = [journal('a', work(1, 0, 100, slot(0, 2))), journal('b', work(2, 10, 100, slot(1, 3)))]
  t.same(check(a, b), [])
  t.match(check(a, b, journal('c', work(3, 20, 30, slot(2, 3)))), [/3 holders, but one has slots 2/])
  t.match(check(a, journal('b', work(2, 10, 20, slot(0, 2)))), [/two holders in slot 0/])
  t.match(check(journal('a', work(1, 0, 1, slot(2, 2)))), [/with slots 2 is in slot 2/])
})

t.test('fencing tokens increase in each slot, and around exclusive work', async (t) => {
  const after = (earlier: object, later: object) =>
    check(journal('a', work(2, 0, 10, earlier)), journal('b', work(1, 20, 30, later)))
  const violation = ['fencing: b under lock with token 1 follows a under lock with token 2']
  t.same(after(slot(0, 2), slot(1, 2)), [])
  t.same(after(slot(1, 2), slot(1, 2)), violation)
  t.same(after(slot(0, 1), slot(1, 2)), violation)
  t.same(after(slot(1, 2), slot(0, 1)), violation)
  t.same(check(journal('a', work(1, 0, 10), work(1, 10, 20, { work: 2 }))), [], "a leader's rounds share a token")
})

t.test('a later acquire gets a higher token, also for another name', async (t) => {
  const calledAt = (calledMs: number) =>
    check(journal('a', work(2, 10, 20)), journal('b', work(1, 30, 40, { name: 'other', calledMs })))
  t.same(calledAt(10), [])
  t.same(calledAt(11), ['token order: b under other with token 1 was requested after token 2 was in use'])
})

t.test('no work runs after a handover has reported that it stopped, even without a successor', async (t) => {
  const drained = { type: 'drained', token: 1, atMs: 100 } as const
  t.same(check(journal('a', work(1, 0, 100), drained, work(2, 150, 200))), [])
  for (const entries of [work(1, 0, 101), [valid(1, 0)], work(1, 150, 200)])
    t.match(check(journal('a', entries, drained, { ...drained, atMs: 300 })), [
      /^handover: at 100, .* a under lock with token 1 had not$/,
    ])
})

t.test('the history has every grant, with its name and holder', async (t) => {
  const journals = [journal('a', work(1, 0, 100))]
  const [event] = eventsOf(journals, 'granted')
  for (const change of [{ token: 2 }, { name: 'other' }, { holder: 'b' }, { type: 'offered' } as const])
    t.match(checkSafety(journals, [{ ...event!, ...change }]), [/^missing: /])
})

t.test('a partition has one owner, and two counts never run together', async (t) => {
  const partition = (slot: number, slots: number) => ({ name: GROUP, slot, slots })
  const first = journal('a', work(1, 0, 100, partition(0, 5)))
  t.same(check(first, journal('b', work(2, 99, 200, partition(1, 5)))), [])
  t.same(check(first, journal('b', work(2, 100, 200, partition(1, 6)))), [])
  t.match(check(first, journal('b', work(2, 99, 200, partition(0, 5)))), [/^holders: /])
  t.match(check(first, journal('b', work(2, 99, 200, partition(1, 6)))), [/^two counts: /])
})

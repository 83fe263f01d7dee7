import { historySeq } from '@leasehold/protocol'
import t from '#tap'
import { completeHistories } from './history-archive.js'

const events = (first: number, last: number, hash = 'h') =>
  Array.from({ length: last - first + 1 }, (_, at) => ({ seq: historySeq(first + at), hash: `${hash}${first + at}` }))
const ARCHIVE = events(1, 100)
const complete = (held: ReturnType<typeof events>, lostEvents = 50) =>
  completeHistories(ARCHIVE, new Map([['n1', held]]), lostEvents)

t.test('the archive supplies the events that a member has dropped', async (t) => {
  const { histories, violations } = complete(events(51, 10_050))
  t.same(violations, [])
  t.equal(JSON.stringify(histories.get('n1')), JSON.stringify(events(1, 10_050)))
  t.same(complete(events(1, 120)).violations, [])
})

t.test('detects a member that has dropped too many events', async (t) => {
  t.same(complete(events(51, 10_049)).violations, ['history: n1 has only the newest 9999 events'])
  t.strictSame(complete(events(51, 10_050), 0).violations, ['history: n1 lacks events 1 to 50'])
})

t.test('detects archived events that were later lost or changed', async (t) => {
  t.same(complete(events(1, 99)).violations, ['history: n1 has lost or changed event 100'])
  t.same(complete([...events(1, 59), ...events(60, 120, 'x')]).violations, ['history: n1 has lost or changed event 60'])
})

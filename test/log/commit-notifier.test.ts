/** When the leader sends a new commit index: after a short delay, or immediately if a follower may be waiting. */
import { LOG_LIMITS, type ReplicaEntry } from '@leasehold/server/log'
import t from 'tap'
import { CommitNotifier } from '#server/log/commit-notifier.js'
import { VirtualClock } from '../support/virtual-clock.js'

function world() {
  const clock = new VirtualClock()
  const told = { due: 0 }
  const notices = new CommitNotifier(clock, 'n1', () => told.due++)
  return { clock, told, notices }
}

/** One committed batch from `member`. */
const of = (member: string, batch = 1) => [{ member, batch } as ReplicaEntry]

t.test("updates for the leader's own batches are deferred, and share one timer", async (t) => {
  const { clock, told, notices } = world()
  notices.committed(of('n1'))
  t.ok(notices.held)
  clock.advance(LOG_LIMITS.noticeMs / 2)
  notices.committed(of('n1', 2))
  t.equal(clock.timers, 1)
  t.ok(notices.held)
  clock.advance(LOG_LIMITS.noticeMs / 2)
  t.equal(told.due, 1)
  t.notOk(notices.held, 'sent when the timer fires')
  t.ok(notices.held, 'sent only once')
  notices.committed(of('n1', 3))
  clock.advance(LOG_LIMITS.noticeMs)
  t.equal(told.due, 2)
})

t.test('updates for forwarded batches and internal entries are sent immediately', async (t) => {
  for (const entries of [of('n2'), of('n1', 0), [...of('n1'), ...of('n3'), ...of('n1')]]) {
    const { clock, notices } = world()
    notices.committed(entries)
    t.notOk(notices.held)
    t.equal(clock.timers, 0)
    t.ok(notices.held)
  }
})

t.test('close cancels the timer', async (t) => {
  const { clock, told, notices } = world()
  notices.committed(of('n1'))
  notices.close()
  notices.close()
  t.equal(clock.timers, 0)
  clock.advance(100)
  t.equal(told.due, 0)
})

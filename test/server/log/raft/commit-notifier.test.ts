/** When the leader sends a new commit index: after a short delay, or immediately if a follower may be waiting. */
import { LOG_LIMITS, type ReplicaEntry } from '@leasehold/server/log'
import { CommitNotifier } from '#server/log/raft/commit-notifier.js'
import t from '#tap'
import { VirtualClock } from '../../../support/virtual-clock.js'

function createFixture() {
  const clock = new VirtualClock()
  const calls = { due: 0 }
  const notifier = new CommitNotifier(clock, 'n1', () => calls.due++)
  return { clock, calls, notifier }
}

/** One committed batch from `member`. */
const batchFrom = (member: string, batch = 1) => [{ member, batch } as ReplicaEntry]

t.test("updates for the leader's own batches are deferred until commits pause", async (t) => {
  const { clock, calls, notifier } = createFixture()
  notifier.onCommitted(batchFrom('n1'))
  t.ok(notifier.deferred)
  clock.advance(LOG_LIMITS.commitUpdateDelayMs / 2)
  notifier.onCommitted(batchFrom('n1', 2))
  t.equal(clock.timers, 1)
  t.ok(notifier.deferred)
  clock.advance(LOG_LIMITS.commitUpdateDelayMs / 2)
  t.equal(calls.due, 0, 'the second append carried the first update')
  clock.advance(LOG_LIMITS.commitUpdateDelayMs / 2)
  t.equal(calls.due, 1)
  t.notOk(notifier.deferred, 'sent when the timer fires')
  t.ok(notifier.deferred, 'sent only once')
  notifier.onCommitted(batchFrom('n1', 3))
  clock.advance(LOG_LIMITS.commitUpdateDelayMs)
  t.equal(calls.due, 2)
})

t.test('updates for forwarded batches and internal entries are sent immediately', async (t) => {
  for (const entries of [
    batchFrom('n2'),
    batchFrom('n1', 0),
    [...batchFrom('n1'), ...batchFrom('n3'), ...batchFrom('n1')],
  ]) {
    const { clock, notifier } = createFixture()
    notifier.onCommitted(entries)
    t.notOk(notifier.deferred)
    t.equal(clock.timers, 0)
    t.ok(notifier.deferred)
  }
})

t.test('close cancels the timer', async (t) => {
  const { clock, calls, notifier } = createFixture()
  notifier.onCommitted(batchFrom('n1'))
  notifier.close()
  notifier.close()
  t.equal(clock.timers, 0)
  clock.advance(100)
  t.equal(calls.due, 0)
})

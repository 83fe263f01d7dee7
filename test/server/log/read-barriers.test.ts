/** Read barriers share rounds, never use a round that started before the call, and time out. */

import { logIndex } from '@leasehold/protocol'
import { LOG_LIMITS } from '@leasehold/server/log'
import { ReadBarriers } from '#server/log/read-barriers.js'
import t from '#tap'

function createFixture() {
  const state = { nowMs: 0, applied: 0, requested: [] as number[] }
  const all = new ReadBarriers({
    from: 100,
    nowMs: () => state.nowMs,
    readIndex: (read) => state.requested.push(read),
    applied: () => state.applied,
  })
  return { state, reads: all }
}

/** Whether the promise is settled by now. */
async function isSettled(promise: Promise<void>): Promise<boolean> {
  let settled = false
  promise.finally(() => (settled = true)).catch(() => {})
  await new Promise(setImmediate)
  return settled
}

t.test('barriers requested during a round share the next round', async (t) => {
  const { state, reads: r } = createFixture()
  const first = r.barrier()
  const late = r.barrier()
  t.equal(r.barrier(), late)
  t.same(state.requested, [101], 'one round at a time')
  r.onReadStates([{ read: 101, index: logIndex(0) }])
  t.equal(await isSettled(first), false, 'a rejected request leaves the barrier pending')
  r.onReadStates([{ read: 101, index: logIndex(3) }])
  t.same(state.requested, [101, 102])
  t.equal(await isSettled(first), false, 'the read index is not applied yet')
  state.applied = 3
  r.onApplied()
  t.equal(await isSettled(first), true)
  t.equal(await isSettled(late), false, 'an earlier round does not resolve a later barrier')
  r.onReadStates([{ read: 102, index: logIndex(3) }])
  t.equal(await isSettled(late), true)
})

t.test('an unanswered round is retried with a new id, and a reply to any attempt resolves it', async (t) => {
  const { state, reads: r } = createFixture()
  const barrier = r.barrier()
  state.nowMs = LOG_LIMITS.readRetryMs
  r.tick()
  t.same(state.requested, [101, 102])
  r.onReadStates([{ read: 100, index: logIndex(1) }])
  t.equal(await isSettled(barrier), false, "a reply to another process's read is ignored")
  r.onReadStates([{ read: 102, index: logIndex(0) }])
  r.onReadStates([{ read: 101, index: logIndex(0) }])
  state.applied = 9
  r.onReadStates([{ read: 101, index: logIndex(9) }])
  t.equal(await isSettled(barrier), true)
})

t.test('a barrier rejects if its reply or its apply times out, or the log closes', async (t) => {
  const { state, reads: r } = createFixture()
  const confirmed = r.barrier()
  r.onReadStates([{ read: 101, index: logIndex(5) }])
  const asked = r.barrier()
  const next = r.barrier()
  state.nowMs = LOG_LIMITS.readMsMax
  r.tick()
  await t.rejects(confirmed, { code: 'NO_QUORUM' })
  await t.rejects(asked, { code: 'NO_QUORUM' })
  const last = r.barrier()
  r.close()
  await t.rejects(last, { code: 'NO_QUORUM' })
  await t.rejects(next, { code: 'NO_QUORUM' })
})

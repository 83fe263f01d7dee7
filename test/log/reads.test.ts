/** Read barriers share rounds, never use a round that started before the call, and time out. */

import { logIndex } from '@leasehold/protocol'
import { LOG_LIMITS } from '@leasehold/server/log'
import t from 'tap'
import { Reads } from '#server/log/reads.js'

function reads() {
  const world = { nowMs: 0, applied: 0, asked: [] as number[] }
  const all = new Reads({
    from: 100,
    nowMs: () => world.nowMs,
    ask: (read) => world.asked.push(read),
    applied: () => world.applied,
  })
  return { world, reads: all }
}

/** Whether the promise is settled by now. */
async function done(promise: Promise<void>): Promise<boolean> {
  let settled = false
  promise.finally(() => (settled = true)).catch(() => {})
  await new Promise(setImmediate)
  return settled
}

t.test('barriers requested during a round share the next round', async (t) => {
  const { world, reads: r } = reads()
  const first = r.barrier()
  const late = r.barrier()
  t.equal(r.barrier(), late)
  t.same(world.asked, [101], 'one round at a time')
  r.answered([{ read: 101, index: logIndex(0) }])
  t.equal(await done(first), false, 'a rejected request leaves the barrier pending')
  r.answered([{ read: 101, index: logIndex(3) }])
  t.same(world.asked, [101, 102])
  t.equal(await done(first), false, 'the read index is not applied yet')
  world.applied = 3
  r.applied()
  t.equal(await done(first), true)
  t.equal(await done(late), false, 'an earlier round does not resolve a later barrier')
  r.answered([{ read: 102, index: logIndex(3) }])
  t.equal(await done(late), true)
})

t.test('an unanswered round is retried with a new id, and a reply to any attempt resolves it', async (t) => {
  const { world, reads: r } = reads()
  const barrier = r.barrier()
  world.nowMs = LOG_LIMITS.readAgainMs
  r.tick()
  t.same(world.asked, [101, 102])
  r.answered([{ read: 100, index: logIndex(1) }])
  t.equal(await done(barrier), false, "a reply to another process's read is ignored")
  r.answered([{ read: 102, index: logIndex(0) }])
  r.answered([{ read: 101, index: logIndex(0) }])
  world.applied = 9
  r.answered([{ read: 101, index: logIndex(9) }])
  t.equal(await done(barrier), true)
})

t.test('a barrier rejects if its reply or its apply times out, or the log closes', async (t) => {
  const { world, reads: r } = reads()
  const landing = r.barrier()
  r.answered([{ read: 101, index: logIndex(5) }])
  const asked = r.barrier()
  const next = r.barrier()
  world.nowMs = LOG_LIMITS.readMsMax
  r.tick()
  await t.rejects(landing, { code: 'NO_QUORUM' })
  await t.rejects(asked, { code: 'NO_QUORUM' })
  const last = r.barrier()
  r.close()
  await t.rejects(last, { code: 'NO_QUORUM' })
  await t.rejects(next, { code: 'NO_QUORUM' })
})

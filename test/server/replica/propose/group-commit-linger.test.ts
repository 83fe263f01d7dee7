import { OK } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import t from '#tap'
import { Recorder, renewal, startFakeReplica } from '../support/fakes.js'

const NEVER = Number.POSITIVE_INFINITY
const { groupLingerRepliesMin: MANY, groupLingerShare, groupLingerMs } = REPLICA_LIMITS
const MOST = Math.ceil(MANY * groupLingerShare)

/** A replica that has just answered a batch of `count` commands. */
async function afterReplies(count: number) {
  const fixture = await startFakeReplica()
  const r = new Recorder()
  let id = 0
  const submit = (many: number) => {
    for (let i = 0; i < many; i++) fixture.replica.submit(renewal(`name-${++id}`), r, id, 1, NEVER)
  }
  const batches = () => fixture.machine.applied.slice(1).map(({ commands }) => commands.length)
  submit(count)
  await fixture.clock.settle()
  return { ...fixture, r, submit, batches }
}

t.test('after many replies, the next batch lingers until most of those clients have sent again', async (t) => {
  const { clock, r, submit, batches } = await afterReplies(MANY)
  submit(1)
  await clock.settle()
  submit(MOST - 2)
  await clock.settle()
  t.same(batches(), [MANY])
  submit(1)
  await clock.settle()
  t.same(batches(), [MANY, MOST])
  t.equal(r.replies.length, MANY + MOST)
})

t.test('the linger ends 1 ms after the replies', async (t) => {
  const { clock, submit, batches } = await afterReplies(MANY)
  submit(1)
  await clock.run(groupLingerMs / 2)
  t.same(batches(), [MANY])
  submit(1)
  await clock.run(groupLingerMs / 2)
  t.same(batches(), [MANY, 2], 'the commands that have arrived by then')
  submit(1)
  await clock.settle()
  t.same(batches(), [MANY, 2, 1], 'the next batch does not linger for the rest')
  t.equal(clock.timers, (await afterReplies(0)).clock.timers, 'and no timer is left')
})

t.test('a command that arrives after the linger period is not delayed', async (t) => {
  const { clock, submit, batches } = await afterReplies(2 * MANY)
  await clock.run(groupLingerMs)
  submit(1)
  await clock.settle()
  t.same(batches(), [2 * MANY, 1])
})

t.test('there is no linger after only a few replies', async (t) => {
  const { clock, submit, batches } = await afterReplies(MANY - 1)
  submit(1)
  await clock.settle()
  t.same(batches(), [MANY - 1, 1])
})

t.test('a batch as large as the last one does not linger', async (t) => {
  const { clock, store, submit, batches } = await afterReplies(MANY)
  store.held = true
  submit(MANY)
  await clock.settle()
  submit(MANY)
  store.release()
  await clock.settle()
  store.held = false
  store.release()
  await clock.settle()
  t.same(batches(), [MANY, MANY, MANY], 'it is sealed at once')
  submit(MOST - 1)
  await clock.settle()
  t.same(batches(), [MANY, MANY, MANY])
  await clock.run(groupLingerMs)
  t.same(batches(), [MANY, MANY, MANY, MOST - 1])
})

t.test('a shutdown completes a lingering batch', async (t) => {
  const { clock, replica, r, submit } = await afterReplies(MANY)
  submit(1)
  const closed = replica.close()
  await clock.run(100)
  await closed
  t.equal(r.replies.length, MANY + 1)
  t.equal(r.codes.at(-1), OK)
  t.equal(clock.timers, 0)
})

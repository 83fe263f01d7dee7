/** What happens to takes and settles in flight when their quota changes, their member closes, or their caller fails. */
import { OP, TAKE } from '@leasehold/protocol'
import t from '#tap'
import { Allowances, Caller } from './fixture.js'

t.test('takes that already wait for a key are counted against an allowance that is added', async (t) => {
  const f = await Allowances.of(3, { bandwidths: ['1/s'] })
  await f.take(1)
  const waiting = [0, 1, 2].map((at) => f.start(1, { at, waitMs: 10_000 }))
  await f.set({ bandwidths: ['1/s'], allowances: ['2/month'] })
  t.strictSame((await f.answered(...waiting)).sort(), ['denied by month', 'took 1', 'took 1'])
  t.strictSame(f.usage(), ['k month 2'])
})

t.test('a follower that becomes the leader rejects its pending settle for a deleted quota', async (t) => {
  const f = await Allowances.of(3, { bandwidths: ['1/s'] })
  const [at, settle] = [f.follower, new Caller()]
  f.cluster.network.before = ({ to }) => to !== f.cluster.members[at]!.peer
  await f.command({ op: OP.quotaDelete, name: 'q' })
  f.services[at]!.change({ quota: 'q', key: 'k', tokens: 1, request: 'r' }, settle, 1, 1, 'p')
  f.cluster.network.before = () => true
  await f.cluster.advance(100)
  f.cluster.leader.replica.transferLeadership(f.cluster.members[at]!.peer)
  t.strictSame(await f.answered(settle), ['QUOTA_NOT_FOUND'])
})

t.test('a take that the log denies after its member has closed does not go on waiting', async (t) => {
  const f = await Allowances.of(1, { bandwidths: ['9/s'], allowances: ['1/minute'] })
  const takes = [1, 2].map(() => f.start(1, { waitMs: 100_000 }))
  await f.cluster.until(f.services[0]!.close(0))
  await f.cluster.advance(100)
  t.strictSame([takes[0]!.outcome, takes[1]!.outcome], ['took 1', 'SHUTTING_DOWN'])
})

t.test('a caller that throws does not keep the replies from the others', async (t) => {
  const f = await Allowances.of(1, { allowances: ['9/month'] })
  const broken = new Caller()
  broken.reply = () => {
    throw new Error('broken')
  }
  f.services[0]!.take({ mode: TAKE.all, items: [{ quota: 'q', key: 'k', cost: 1 }] }, broken, 1, 1, 1e12)
  t.strictSame([await f.take(1), await f.take(1)], ['took 1', 'took 1'])
})

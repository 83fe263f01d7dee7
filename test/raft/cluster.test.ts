/** Elections and replication on a reliable network. */
import t from '#tap'
import { IdealCluster } from './cluster.js'

const withVoters = (...voters: string[]) => ({ voters, outgoing: [], learners: [] })

t.test('a single voter becomes leader after one tick, and commits what it has synced', async (t) => {
  const alone = new IdealCluster(withVoters('a'))
  alone.tick()
  t.match(alone.leader?.status, { id: 'a', term: 2 })
  alone.propose('x', 'y')
  t.same(alone.applied.get('a'), ['x', 'y'])
  t.equal(alone.leader!.quorumFresh, true)
  alone.leader!.readIndex(1)
  t.same(alone.leader!.takeReads(), [{ read: 1, index: 3 }])
})

t.test('three voters elect one leader, and apply the same entries in the same order', async (t) => {
  const three = new IdealCluster(withVoters('a', 'b', 'c'))
  three.tick(21)
  t.equal([...three.cores.values()].filter(({ status }) => status.role === 'leader').length, 1)
  three.propose('x')
  three.propose('y', 'z')
  for (const id of ['a', 'b', 'c']) t.same(three.applied.get(id), ['x', 'y', 'z'], id)
  const { term } = three.leader!.status
  three.tick(100)
  t.equal(three.leader!.status.term, term, 'the leader is stable')
})

t.test('two of three voters make progress without the third, which catches up when it returns', async (t) => {
  const three = new IdealCluster(withVoters('a', 'b', 'c'))
  three.tick(21)
  three.propose('x')
  const old = three.leader!
  three.isolated.add(old.status.id)
  three.tick(60)
  t.not(old.status.role, 'leader', 'it steps down without a quorum')
  three.propose('y')
  three.isolated.clear()
  three.tick(30)
  for (const id of ['a', 'b', 'c']) t.same(three.applied.get(id), ['x', 'y'], id)
})

t.test('a follower whose link to the leader closes campaigns within three ticks', async (t) => {
  const three = new IdealCluster(withVoters('a', 'b', 'c'))
  three.tick(21)
  three.propose('x')
  const { id, term } = three.leader!.status
  three.isolated.add(id)
  for (const core of three.cores.values()) if (core.status.id !== id) core.linkDown(id)
  three.tick(3)
  t.equal(three.leader?.status.term, term + 1)
})

/** Elections and replication on a reliable network. */
import { logIndex } from '@leasehold/protocol'
import t from '#tap'
import { testEntry } from './entry.js'
import { ScenarioEnv } from './scenario-env.js'

const withVoters = (...voters: string[]): ScenarioEnv =>
  ScenarioEnv.bootstrapped({ voters, outgoing: [], learners: [] }, (at, draws) => ((at + 1) * 0.31 + 0.17 * draws) % 1)

function propose(env: ScenarioEnv, ...texts: string[]): void {
  const { id, term, lastIndex } = env.leaders[0]!.status
  env.feed(id, (core) => core.propose(texts.map((text, i) => testEntry(term, logIndex(lastIndex + 1 + i), text))))
  env.stabilize()
}

t.test('a single voter becomes leader after one tick, and commits what it has synced', async (t) => {
  const alone = withVoters('a')
  alone.run(1)
  t.match(alone.leaders[0]?.status, { id: 'a', term: 2 })
  propose(alone, 'x', 'y')
  t.same(alone.node('a').texts, ['x', 'y'])
  t.equal(alone.leaders[0]!.quorumFresh, true)
  alone.leaders[0]!.readIndex(1)
  t.same(alone.leaders[0]!.takeReads(), [{ read: 1, index: 3 }])
})

t.test('three voters elect one leader, and apply the same entries in the same order', async (t) => {
  const three = withVoters('a', 'b', 'c')
  three.run(21)
  t.equal(three.leaders.length, 1)
  propose(three, 'x')
  propose(three, 'y', 'z')
  for (const id of ['a', 'b', 'c']) t.same(three.node(id).texts, ['x', 'y', 'z'], id)
  const { term } = three.leaders[0]!.status
  three.run(100)
  t.equal(three.leaders[0]!.status.term, term, 'the leader is stable')
})

t.test('two of three voters make progress without the third, which catches up when it returns', async (t) => {
  const three = withVoters('a', 'b', 'c')
  three.run(21)
  propose(three, 'x')
  const old = three.leaders[0]!
  three.isolated.add(old.status.id)
  three.run(60)
  t.not(old.status.role, 'leader', 'it steps down without a quorum')
  propose(three, 'y')
  three.isolated.clear()
  three.run(30)
  for (const id of ['a', 'b', 'c']) t.same(three.node(id).texts, ['x', 'y'], id)
})

t.test('a follower whose link to the leader closes campaigns within three ticks', async (t) => {
  const three = withVoters('a', 'b', 'c')
  three.run(21)
  propose(three, 'x')
  const { id, term } = three.leaders[0]!.status
  three.isolated.add(id)
  for (const other of three.nodes.keys()) if (other !== id) three.core(other).linkDown(id)
  three.run(3)
  t.equal(three.leaders[0]?.status.term, term + 1)
})

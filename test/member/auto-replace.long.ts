/** The safety conditions of `--auto-replace`, in simulated time. */
import t from 'tap'
import { type Host, OperatedCluster } from './operated-cluster.js'

t.setTimeout(300_000)

t.test('auto-replace waits for 30 s of silence, and replaces one member at a time', async (t) => {
  const world = await OperatedCluster.listed(5, { autoReplace: true })
  world.clientRuns = false
  const before = world.members
  for (const host of world.followers.slice(0, 2)) {
    host.wipe()
    host.start()
  }
  await world.run(29_900)
  t.notMatch(world.members, /\?/)
  let learnersMax = 0
  await world.until(() => {
    learnersMax = Math.max(learnersMax, world.members.split('?').length - 1)
    return world.members === before
  }, 15_000)
  t.same([world.members, learnersMax], [before, 1])
  world.clientRuns = true
  await world.expectService()
})

t.test(
  'auto-replace accepts a directory at another address only with a certificate, and only for a silent voter',
  async (t) => {
    const cases = [
      { title: 'no certificate', authenticated: false, silent: true, replaced: false },
      { title: 'a certificate, but the voter is alive', authenticated: true, silent: false, replaced: false },
      { title: 'a certificate', authenticated: true, silent: true, replaced: true },
    ]
    for (const { title, authenticated, silent, replaced } of cases) {
      const world = await OperatedCluster.listed(3, { autoReplace: true, authenticated })
      world.clientRuns = false
      const [old] = world.followers as [Host]
      if (silent) old.kill()
      const host = world.duplicate(old)
      await world.run(34_000)
      t.same([host.replica !== null, world.isWhole], [replaced, replaced || !silent], title)
    }
  },
)

t.test('auto-replace restarts the silence timer when the voter reconnects', async (t) => {
  const world = await OperatedCluster.listed(3, { autoReplace: true })
  world.clientRuns = false
  const [host] = world.followers as [Host]
  host.kill()
  await world.run(30_000)
  host.start()
  await world.allReady()
  host.wipe()
  host.start()
  await world.run(3_000)
  t.equal(host.replica, null)
})

/** The safety conditions of `--auto-replace`, in simulated time. */
import t from '#tap'
import { type Host, OperatedCluster } from './operated-cluster.js'

t.test('auto-replace waits for 30 s of silence, and replaces one member at a time', async (t) => {
  const sim = await OperatedCluster.listed(5, { autoReplace: true })
  sim.clientRuns = false
  const before = sim.members
  for (const host of sim.followers.slice(0, 2)) {
    host.wipe()
    host.start()
  }
  await sim.run(29_900)
  t.notMatch(sim.members, /\?/)
  let learnersMax = 0
  await sim.until(() => {
    learnersMax = Math.max(learnersMax, sim.members.split('?').length - 1)
    return sim.members === before
  }, 15_000)
  t.same([sim.members, learnersMax], [before, 1])
  sim.clientRuns = true
  await sim.expectService()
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
      const sim = await OperatedCluster.listed(3, { autoReplace: true, authenticated })
      sim.clientRuns = false
      const [old] = sim.followers as [Host]
      if (silent) old.kill()
      const host = sim.duplicate(old)
      await sim.run(34_000)
      t.same([host.replica !== null, sim.isHealthy], [replaced, replaced || !silent], title)
    }
  },
)

t.test('auto-replace restarts the silence timer when the voter reconnects', async (t) => {
  const sim = await OperatedCluster.listed(3, { autoReplace: true })
  sim.clientRuns = false
  const [host] = sim.followers as [Host]
  host.kill()
  await sim.run(30_000)
  host.start()
  await sim.allReady()
  host.wipe()
  host.start()
  await sim.run(3_000)
  t.equal(host.replica, null)
})

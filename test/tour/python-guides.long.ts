/** Runs the Python programs of the guides to leader election and locks. */
import t from '#tap'
import { pythonMissing } from '../python/python.js'
import { ProcessCluster } from '../support/process-cluster.js'
import { waitFor } from '../support/until.js'
import { sourceOf, startProgram } from './programs.js'
import { countOf, exitOf, untilPrinted } from './recipes.js'

const skip = pythonMissing()

t.test('the Python programs', { skip }, async (t) => {
  const cluster = new ProcessCluster(t)
  const url = cluster.url(await cluster.serve('n1'))
  const start = (page: string, edits: Record<string, string> = {}) =>
    startProgram(t, 'python', sourceOf(`docs/guides/${page}.md`, 'python', edits), { LEASEHOLD_URL: url })

  const exports = [start('distributed-lock'), start('distributed-lock')]
  t.same(await Promise.all(exports.map(exitOf)), [0, 0])
  t.same(exports.map((one) => one.output()).sort(), [
    'token 1: page 1\ntoken 1: page 2\n',
    'token 2: page 1\ntoken 2: page 2\n',
  ])

  const longTtl = { 'ttl=15': 'ttl=3600' }
  const failing = start('leader-election', { ...longTtl, 'time.sleep(1)': 'assert lease.token > 3; time.sleep(1)' })
  await untilPrinted(failing, 'leading with token 4')
  await untilPrinted(failing, "the leader's work failed")
  const standby = start('leader-election', longTtl)
  await waitFor('the standby waits', async () => {
    const lease = (await (await fetch(`${url}/v1/leases/jobs%2Fleader`)).json()) as { waiters: number }
    return lease.waiters === 1
  })
  t.equal(countOf(standby, 'leading'), 0)
  failing.child.kill('SIGTERM')
  t.equal(await exitOf(failing), 0)
  await untilPrinted(standby, 'leading with token 5')
})

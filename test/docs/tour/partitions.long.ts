/** Runs the Node.js and Python workers of the page on partitions as one group. */
import t from '#tap'
import { pythonMissing } from '../../python/python.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'
import { stepsOfPage } from './pages.js'
import { type Program, sourceOf, startProgram } from './programs.js'
import { exitOf } from './recipes.js'

const PAGE = 'docs/use/partitions.md'
const CUSTOMERS = 5

/** Each customer that the worker has synced, with its partition. */
const syncedBy = (worker: Program): Set<string> => new Set(worker.output().match(/^partition \d: syncing \w+(?= )/gm))

const skip = pythonMissing()

t.test('Python shares the partitions with Node.js, and takes them all when Node.js stops', { skip }, async (t) => {
  const cluster = new ProcessCluster(t)
  const env = { LEASEHOLD_URL: cluster.url(await cluster.serve('n1')) }
  const node = startProgram(t, 'js', stepsOfPage(PAGE).find(({ kind }) => kind === 'file')!.text, env)
  await waitFor('Node.js syncs every customer', () => syncedBy(node).size === CUSTOMERS)
  const python = startProgram(t, 'python', sourceOf(PAGE, 'python'), env)
  await waitFor('Python gets its share', () => syncedBy(python).size > 0)

  node.child.kill('SIGTERM')
  t.equal(await exitOf(node), 0)
  await waitFor('Python syncs every customer', () => syncedBy(python).size === CUSTOMERS)
  t.same([...syncedBy(python)].sort(), [...syncedBy(node)].sort(), 'both put each customer in the same partition')
  python.child.kill('SIGTERM')
  t.equal(await exitOf(python), 0)
})

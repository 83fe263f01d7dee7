/** Runs the lease contract against three server processes. Connections and reconnections go round-robin. */
import t from '#tap'
import { TestCluster } from '../cli/support/cluster.js'
import { leaseContract } from './leases.js'
import { WireTarget } from './wire.js'

const NAMES = ['n1', 'n2', 'n3'] as const

t.setTimeout(180_000)

t.test('three real servers satisfy the lease contract', async (t) => {
  const cluster = new TestCluster(t)
  await cluster.plan(...NAMES)
  for (const name of NAMES) cluster.start(name)
  await cluster.settled(...NAMES)
  const urls = NAMES.map((name) => cluster.url(name))
  const open = () => WireTarget.open(urls, () => Promise.all(NAMES.map((name) => cluster.kill(name, 'SIGTERM'))))
  await leaseContract(t, open, 32)
})

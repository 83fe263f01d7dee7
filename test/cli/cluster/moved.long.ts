/** Members that come back at other addresses: all of them, or one. Real processes on the directories that they had. */
import { createClient } from '@leasehold/client'
import t from 'tap'
import { TestCluster } from '../support/cluster.js'

t.setTimeout(300_000)

const NAMES = ['n1', 'n2', 'n3']

t.test(
  'a cluster whose members have all moved finds itself by its --cluster list, and goes by it from then on',
  async (t) => {
    const cluster = new TestCluster(t)
    await cluster.plan(...NAMES)
    for (const name of NAMES) cluster.start(name)
    await cluster.settled(...NAMES)
    const before = createClient({ endpoints: NAMES.map((name) => cluster.url(name)) })
    const { token } = await before.acquire('kept', { ttl: '10m', holder: 'h' })
    await before.close()
    for (const name of NAMES) await cluster.kill(name, 'SIGTERM')

    await cluster.plan(...NAMES)
    for (const name of NAMES) cluster.start(name)
    await cluster.settled(...NAMES)
    const moved = await cluster.until('n1', ({ members }) =>
      members.every(({ id, url, peerUrl }) => url === cluster.url(id) && peerUrl === cluster.peerAddress(id)),
    )
    t.equal(moved.members.length, 3)
    const after = createClient({ endpoints: NAMES.map((name) => cluster.url(name)) })
    t.match(await after.get('kept'), { holder: 'h', token })
    await after.close()

    // What they had been told is of no use to the next start: by now the cluster itself knows where everybody is.
    await cluster.kill('n2')
    cluster.start('n2')
    await cluster.settled(...NAMES)

    // One alone; the others are told nothing.
    await cluster.kill('n3')
    await cluster.plan('n3')
    cluster.start('n3')
    await cluster.settled(...NAMES)
    await cluster.until('n1', ({ members }) => members.some(({ peerUrl }) => peerUrl === cluster.peerAddress('n3')))
    t.pass('the leader makes it known')
  },
)

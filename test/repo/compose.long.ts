/** Runs the commands of the Compose files: each cluster forms, and keeps a lease through failures and restarts. */
import { etcdMissing } from '#bench/system/etcd-cluster.js'
import { networkUnavailable } from '#bench/system/network.js'
import t from '#tap'
import { waitFor } from '../support/until.js'
import { CREATE } from './compose-file.js'
import { ACQUIRE, ComposeProject } from './compose-project.js'

const skip = networkUnavailable() ?? etcdMissing()

t.test('compose.yaml forms a cluster that survives the loss of a member', { skip }, async (t) => {
  const project = new ComposeProject(t, 'compose.yaml')
  await project.up()
  await project.healthy()
  const { token } = await project.json<{ token: number }>('n1', ACQUIRE)
  await project.kill('n1')
  t.match(await project.json('n2', 'lease get job'), { holder: 'one', token })
})

t.test('compose.etcd.yaml survives the loss of a node, of a member, and of all', { skip }, async (t) => {
  const project = new ComposeProject(t, 'compose.etcd.yaml')
  await project.up(CREATE)
  await project.healthy()
  const { token } = await project.json<{ token: number }>('n1', ACQUIRE)
  const { clusterId } = await project.json<{ clusterId: string }>('n1', 'status')
  const renew = (name: string) => project.json(name, `lease renew job --token ${token}`)

  await project.kill('e1')
  t.match(await renew('n1'), { token }, 'without an etcd node')
  await project.kill('n1')
  t.match(await renew('n2'), { token }, 'and without a member')

  await project.kill()
  await project.up()
  await project.healthy()
  t.match(await renew('n1'), { token }, 'after a restart of everything')
  // A member that is ready still reports an election in etcd, or a slow response.
  const status = await waitFor('n3 reports no problem with etcd', async () => {
    const body = await project.json<{ etcd: { problem: string | null } }>('n3', 'status')
    return body.etcd.problem === null && body
  })
  t.match(status, {
    clusterId,
    engine: 'etcd',
    etcd: { quotaBytes: 2 ** 31 },
    members: [{ id: 'n1' }, { id: 'n2' }, { id: 'n3' }],
  })
})

/** Runs the Compose files through failures, restarts, a forgotten step and lost volumes. No second cluster may form. */
import '../../server/log/etcd/real/pinned-etcd.js'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { containing } from '#tap'
import { etcdMissing } from '../../support/system/etcd-cluster.js'
import { networkUnavailable } from '../../support/system/network.js'
import { waitFor } from '../../support/until.js'
import { CREATE, ETCD_NODES, MEMBERS, readRepositoryFile } from './compose-file.js'
import { ACQUIRE, ComposeProject } from './compose-project.js'

/** Longer than it takes to create a cluster. */
const WATCH_MS = 8_000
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

t.test('only the first command creates a cluster', { skip, timeout: 900_000 }, async (t) => {
  const project = new ComposeProject(t, 'compose.etcd.yaml')
  const assertNoMemberServes = async (when: string) => {
    await sleep(WATCH_MS)
    for (const name of MEMBERS) t.equal(await project.isHealthy(name), false, `${when}: ${name} does not serve`)
  }
  const assertNothingForms = async (when: string) => {
    await project.up()
    for (const name of ETCD_NODES) {
      t.not(await project.exited(name), 0)
      t.match(project.log(name), /cannot fetch cluster info/, `${when}: ${name} exits`)
    }
    await assertNoMemberServes(when)
  }

  await assertNothingForms('the variables were forgotten')
  await project.up(CREATE)
  await project.healthy()
  const { token } = await project.json<{ token: number }>('n1', ACQUIRE)
  const { clusterId } = await project.json<{ clusterId: string }>('n1', 'status')
  const assertSameCluster = async (when: string, variables = {}) => {
    await project.up(variables)
    await project.healthy()
    for (const name of MEMBERS) t.match(await project.json(name, 'status'), { clusterId }, `${when}: ${name}`)
    t.match(await project.json('n1', `lease renew job --token ${token}`), { token }, `${when}: the lease`)
  }
  await assertSameCluster('after the second command')
  await assertSameCluster('after repeating the first', CREATE)
  await project.loseVolumes(...MEMBERS)
  await assertSameCluster("without the members' volumes")

  const manual = readRepositoryFile('docs/appendix/etcd.md')
  /** Runs a documented command, which etcd rejects until its nodes have been connected for 5 s. */
  const etcdctl = (line: string, id = '') => {
    t.match(manual, containing(`docker compose exec e1 etcdctl ${line}`))
    return waitFor(`etcd accepts ${line}`, async () => {
      const { code, output } = await project.exec('e1', ['etcdctl', ...line.replace('ID', id).split(' ')])
      return code === 0 ? output : sleep(1_000, false as const)
    })
  }
  await project.loseVolumes('e3')
  await etcdctl('member remove ID', /^(\w+), started, e3,/m.exec(await etcdctl('member list'))![1])
  await etcdctl('member add e3 --peer-urls http://e3:2380')
  await assertSameCluster('after replacing an etcd node')
  await project.kill('e1')
  t.match(await project.json('n1', `lease renew job --token ${token}`), { token }, 'the new node votes')

  await project.loseVolumes(...ETCD_NODES, ...MEMBERS)
  await assertNothingForms('every volume was lost')
  await project.up({ ETCD_INITIAL_CLUSTER_STATE: 'new' })
  await project.healthy(...ETCD_NODES)
  await assertNoMemberServes('etcd is new and empty')
})

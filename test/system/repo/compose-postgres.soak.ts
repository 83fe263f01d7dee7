/** Runs compose.postgres.yaml through a forgotten step, failures and lost volumes. No second cluster may form. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { ROOT } from '../../docs/tour/pages.js'
import { postgresMissing } from '../../support/postgres/index.js'
import { networkUnavailable } from '../../support/system/network.js'
import { waitFor } from '../../support/until.js'
import { ACQUIRE, ComposeProject } from './compose-project.js'

const MEMBERS = ['n1', 'n2']
const CREATE = { LEASEHOLD_BOOTSTRAP: 'auto' }
const skip = networkUnavailable() ?? postgresMissing ?? false

t.test('only the first command creates a cluster, which survives failures', { skip, timeout: 600_000 }, async (t) => {
  const project = new ComposeProject(t, 'compose.postgres.yaml')
  const assertNothingForms = async (when: string) => {
    await project.up()
    await project.healthy('postgres')
    for (const name of MEMBERS) {
      await waitFor(`${name} declines to create a cluster`, () => project.log(name).includes('waiting for a cluster'))
      t.equal(await project.isHealthy(name), false, `${when}: ${name} does not serve`)
    }
  }

  await assertNothingForms('the variable was forgotten')
  await project.up(CREATE)
  await project.healthy()
  const { token } = await project.json<{ token: number }>('n1', ACQUIRE)
  const { clusterId } = await project.json<{ clusterId: string }>('n1', 'status')
  const renew = (name: string) => project.json(name, `lease renew job --token ${token}`)
  const assertSameCluster = async (when: string) => {
    await project.up()
    await project.healthy()
    for (const name of MEMBERS) {
      t.match(await project.json(name, 'status'), { clusterId, engine: 'postgres' }, `${when}: ${name}`)
      t.match(await renew(name), { token }, `${when}: the lease`)
    }
  }
  await assertSameCluster('after the second command')
  await project.json('n1', 'quota set api --per-key --allowance 1000/month')
  const query = ['psql', 'postgres://leasehold:leasehold@127.0.0.1/leasehold', '-c', 'TABLE leasehold_reports.usage']
  await waitFor('the usage table exists', async () => (await project.exec('postgres', query)).code === 0)
  await project.kill('n1')
  t.match(await renew('n2'), { token }, 'one member serves alone')
  await project.kill('postgres')
  await assertSameCluster('after a crash of PostgreSQL')
  await project.loseVolumes(...MEMBERS)
  await assertSameCluster("without the members' volumes")
  await project.loseVolumes('postgres', ...MEMBERS)
  await assertNothingForms('every volume was lost')
})

t.test('the admin key is rotated, and outlasts the loss of its volume', { skip, timeout: 600_000 }, async (t) => {
  const project = new ComposeProject(t, 'compose.postgres.yaml')
  const page = readFileSync(join(ROOT, 'docs/reference/install.md'), 'utf8')
  const [, script] = /--entrypoint sh keys -c '(.+)' </.exec(page)!
  const nextKey = 'b'.repeat(64)
  const copyKey = async () =>
    t.match(await project.run('keys', ['sh', '-c', `echo ${nextKey} | (${script})`]), { code: 0 })
  const whoAmI = () => project.json<{ keyId: string }>('n1', 'access whoami')
  await project.up(CREATE)
  await project.healthy()
  const old = await whoAmI()
  await project.run('keys', ['sh', '-c', `echo ${nextKey} > /data/new.key`])
  const { id } = await project.json<{ id: string }>('n1', 'access key create admin --from /keys/new.key')
  await copyKey()
  await project.json('n1', `access key revoke ${old.keyId}`)
  await project.up()
  await project.healthy()
  t.match(await whoAmI(), { keyId: id }, 'the recreated members start with the new key')

  await project.kill(...MEMBERS)
  await project.loseVolumes('keys')
  await project.up()
  for (const name of MEMBERS) {
    t.equal(await project.exited(name), 1)
    t.match(project.log(name), /the cluster does not have this key/)
  }
  await copyKey()
  await project.up()
  await project.healthy()
  t.match(await whoAmI(), { keyId: id })
})

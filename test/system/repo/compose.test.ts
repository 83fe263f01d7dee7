/** Checks the Compose files: the services' settings are valid and consistent, and no port is published beyond loopback. */
import { readFileSync } from 'node:fs'
import { commands, resolveSettings } from '@leasehold/server/cli'
import t, { containing } from '#tap'
import { inProcess, scratch } from '../../support/process.js'
import { CREATE, ETCD_NODES, MEMBERS, readComposeFile, readRepositoryFile, type Service } from './compose-file.js'

const serve = commands.find(({ name }) => name === 'serve')!
const settingsOf = ({ command, environment }: Service) =>
  resolveSettings(serve, command.slice(1), environment!).settings
const [onRaft, onEtcd] = [readComposeFile('compose.yaml'), readComposeFile('compose.etcd.yaml')]
const onPostgres = readComposeFile('compose.postgres.yaml')

for (const { name: project, services, volumes } of [onRaft, onEtcd, onPostgres]) {
  t.test(`${project}: the keys service creates every file that the members refer to`, async (t) => {
    const folder = scratch(t)
    t.same(services.keys!.volumes, ['keys:/data'])
    t.match(await inProcess(services.keys!.command.map((word) => word.replace('/data', folder))), { code: 0 })
    const paths = Object.values(services.n1!.environment!).filter((value) => value.startsWith('/'))
    t.equal(new Set(paths).size, project === onPostgres.name ? 3 : 4)
    for (const path of paths) t.not(readFileSync(path.replace('/keys', folder)).length, 0, path)
  })

  t.test(`${project}: each member has its own name, published loopback port and volume`, async (t) => {
    for (const [at, name] of MEMBERS.slice(0, project === onPostgres.name ? 2 : 3).entries()) {
      const service = services[name]!
      const published = `127.0.0.1:${7420 + 10 * at}`
      t.match(settingsOf(service), { name, data: '/data', insecure: false, advertise: `https://${published}` })
      t.same(service.environment, services.n1!.environment)
      t.same([service.ports, service.volumes], [[`${published}:7420`], [`${name}:/data`, 'keys:/keys:ro']])
    }
    t.same(Object.keys(volumes).sort(), Object.keys(services).sort())
  })
}

t.test('on Raft, all members have the same list', async (t) => {
  for (const name of MEMBERS) t.equal(settingsOf(onRaft.services[name]!).cluster, 'n1=n1:7421,n2=n2:7421,n3=n3:7421')
})

t.test('PostgreSQL is persistent and private, and the members have its password', async (t) => {
  const { name: project, services, networks } = readComposeFile('compose.postgres.yaml', { POSTGRES_PASSWORD: 'own' })
  t.notOk([onRaft.name, onEtcd.name].includes(project), 'the files share no volumes')
  t.same(networks, { postgres: { internal: true } })
  const { postgres, n1, n2 } = services
  // Release 18 of the image keeps its data elsewhere.
  t.has(postgres, { image: 'postgres:17', volumes: ['postgres:/var/lib/postgresql/data'] })
  t.same([postgres!.networks, postgres!.ports], [['postgres'], undefined])
  t.same([postgres!.environment!.POSTGRES_PASSWORD, n1!.environment!.PGPASSWORD], ['own', 'own'])
  for (const member of [n1, n2]) t.same(member!.networks, ['default', 'postgres'])
})

t.test('on PostgreSQL, only the documented variable allows a new cluster', async (t) => {
  t.equal(settingsOf(onPostgres.services.n1!).bootstrap, 'never')
  t.equal(settingsOf(readComposeFile('compose.postgres.yaml', CREATE).services.n1!).bootstrap, 'auto')
  for (const path of ['compose.postgres.yaml', 'docs/reference/install.md'])
    t.match(
      readRepositoryFile(path),
      /postgres.yaml\n[# ]*LEASEHOLD_BOOTSTRAP=auto docker compose up --build --wait/,
      path,
    )
})

t.test('etcd is pinned, persistent, compacted and private, and the members know its quota', async (t) => {
  const { name: project, services, networks } = onEtcd
  t.not(project, onRaft.name, 'the two files share no volumes')
  t.same(networks, { etcd: { internal: true } })
  for (const name of ETCD_NODES) {
    const { image, environment: env = {}, volumes, ports, networks } = services[name]!
    t.match(image, /:v\d+\.\d+\.\d+$/)
    t.same([volumes, networks, ports], [[`${name}:${env.ETCD_DATA_DIR}`], ['etcd'], undefined])
    t.match(env, { ETCD_AUTO_COMPACTION_MODE: 'periodic', ETCD_AUTO_COMPACTION_RETENTION: /^\d+m$/ })
    t.equal(settingsOf(services.n1!)['etcd-quota-bytes'], Number(env.ETCD_QUOTA_BACKEND_BYTES))
  }
  for (const name of MEMBERS) t.same(services[name]!.networks, ['default', 'etcd'])
})

t.test('on etcd, only the documented variables allow a new cluster', async (t) => {
  const modes = ({ services }: typeof onEtcd) => [
    ...ETCD_NODES.map((name) => services[name]!.environment!.ETCD_INITIAL_CLUSTER_STATE),
    ...MEMBERS.map((name) => settingsOf(services[name]!).bootstrap),
  ]
  t.same(modes(onEtcd), ['existing', 'existing', 'existing', 'never', 'never', 'never'])
  t.same(modes(readComposeFile('compose.etcd.yaml', CREATE)), ['new', 'new', 'new', 'auto', 'auto', 'auto'])
  const assignments = Object.entries(CREATE).map((entry) => entry.join('='))
  for (const path of ['compose.etcd.yaml', 'docs/reference/install.md'])
    t.match(readRepositoryFile(path), containing(`${assignments.join(' ')} docker compose up --build --wait`), path)
})

/** Installs from a git URL and from tarballs with each package manager, and checks that server and client work. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { EtcdCluster, etcdMissing } from '../support/system/etcd-cluster.js'
import {
  assertExampleRuns,
  assertInstallWorks,
  compiledRepository,
  emptyFolder,
  pack,
  run,
  serve,
  serveWith,
  tools,
} from './fixture.js'

const skip = etcdMissing()
const source = await compiledRepository()
const leasehold = await pack(source)
const managers = await tools('pnpm@12.31.0', 'yarn@1.22.22')
const runtimes = await tools('bun@1.5.0', 'deno@2.9.6')

for (const [what, wanted] of [
  ['a git URL', `git+file://${source}`],
  ['a tarball', leasehold],
] as const)
  t.test(`npm installs ${what}`, async (t) => {
    const folder = emptyFolder()
    await run(folder, 'npm', 'install', wanted)
    const server = await serve(t, folder, 'npx', 'leasehold')
    t.equal((await fetch(`${server.url}/console/main.js`)).status, 200, 'it serves the console')
    await assertExampleRuns(t, folder, server.url, ['node'])
    await assertInstallWorks(t, folder, 'leasehold', server)
  })

t.test('npm installs a tarball globally', async (t) => {
  const prefix = emptyFolder()
  await run(emptyFolder(), 'npm', 'install', '--global', '--prefix', prefix, leasehold)
  const server = await serve(t, emptyFolder(), join(prefix, 'bin', 'leasehold'))
  t.equal(await server.end(), 0)
  await t.test('it runs on etcd', { skip }, async (t) => {
    const etcd = await EtcdCluster.start()
    t.teardown(() => etcd.close())
    const member = await serveWith(t, prefix, [join(prefix, 'bin', 'leasehold')], ['--etcd', etcd.endpoints.join()])
    t.match(await (await fetch(`${member.url}/v1/cluster`)).json(), { engine: 'etcd', leader: 'n1' })
    t.equal(await member.end(), 0)
  })
})

// No install script is needed, so pnpm need not ask about them.
for (const manager of ['pnpm', 'yarn'])
  t.test(`${manager} installs a tarball`, { skip: managers.why ?? false }, async (t) => {
    const folder = emptyFolder()
    writeFileSync(join(folder, 'package.json'), '{ "private": true }')
    await run(folder, managers.bin(manager), 'add', '--ignore-scripts', `file:${leasehold}`)
    await assertInstallWorks(
      t,
      folder,
      'leasehold',
      await serve(t, folder, join(folder, 'node_modules', '.bin', 'leasehold')),
    )
  })

for (const [runtime, ...flags] of [
  ['bun'],
  ['deno', 'run', '--allow-net', '--allow-env', '--allow-read', '--allow-sys'],
] as const)
  t.test(`the README's example runs on ${runtime}`, { skip: runtimes.why ?? false }, async (t) => {
    const folder = emptyFolder()
    await run(folder, 'npm', 'install', leasehold)
    const server = await serve(t, folder, join(folder, 'node_modules', '.bin', 'leasehold'))
    await assertExampleRuns(t, folder, server.url, [runtimes.bin(runtime), ...flags])
    t.equal(await server.end(), 0)
  })

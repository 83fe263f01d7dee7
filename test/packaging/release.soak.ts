/** Runs `npm run release` in a fresh clone on Node 26, as the workflow does, and uses each file outside the clone. */
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { manifestOf } from '#packaging/workspaces.mjs'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'
import t, { containing } from '#tap'
import { programsMissing } from '../deploy/programs.js'
import { notificationSocket, startUnit, unitCommand } from '../deploy/systemd-unit.js'
import { goMissing } from '../go/go.js'
import { freePorts } from '../support/system/ports.js'
import { waitFor } from '../support/until.js'
import { assertExampleRuns, assertInstallWorks, emptyFolder, repository, run, serve, tools } from './fixture.js'

const { version } = manifestOf('.') as { version: string }
const PLATFORM = `${process.platform}-${process.arch}`
const SERVER = `leasehold-server-${version}-${PLATFORM}`
const REPOSITORY = 'https://example.com/Owner/Name'
const FILES = {
  npm: `leasehold-${version}.tgz`,
  client: `leasehold-client-${version}.tgz`,
  wheel: `some_name-${version}-py3-none-any.whl`,
  source: `some_name-${version}.tar.gz`,
  go: `leasehold-go-${version}.tar.gz`,
  chart: `leasehold-chart-${version}.tgz`,
  server: `${SERVER}.tar.gz`,
}

const node = await tools(`node-${PLATFORM}@26.15.1`)
const skip = node.why ?? (programsMissing('python3', 'helm', 'systemd-notify') || goMissing())

t.test('npm run release', { skip, timeout: 900_000 }, async (t) => {
  const [clone, temporary, bin] = [join(emptyFolder(), 'a clone'), emptyFolder(), emptyFolder()]
  const output = join(clone, 'release')
  const variables = [
    `PATH=${dirname(node.bin('node'))}:${process.env.PATH}`,
    `TMPDIR=${temporary}`,
    'NODE_DISABLE_COMPILE_CACHE=1',
    'GITHUB_SERVER_URL=https://example.com',
    'GITHUB_REPOSITORY=Owner/Name',
    'RELEASE_IMAGE=example.com/Owner/Name',
    'PYPI_NAME=Some-Name',
  ]
  const release = () => run(clone, 'env', ...variables, 'npm', 'run', 'release')
  await run(await repository(), 'git', 'clone', '.', clone)
  mkdirSync(output)
  writeFileSync(join(output, 'stale.tgz'), '')
  t.comment(await release())

  const home = join(emptyFolder(), 'with space', SERVER)
  mkdirSync(dirname(home))
  await run(dirname(home), 'tar', '-xzf', join(output, FILES.server))
  symlinkSync(join(home, 'bin/leasehold'), join(bin, 'leasehold'))
  symlinkSync((await run(bin, 'which', 'systemd-notify')).trim(), join(bin, 'systemd-notify'))
  /** The archive's command, with no `node` on the PATH. */
  const leasehold = ['env', '-i', `PATH=${bin}`, 'leasehold'] as const

  await t.test('creates exactly the files that the checksums list', async (t) => {
    const names = Object.values(FILES).sort()
    t.same(readdirSync(output).sort(), ['SHA256SUMS', ...names])
    t.equal(await run(output, 'sha256sum', '--check', 'SHA256SUMS'), names.map((name) => `${name}: OK\n`).join(''))
    t.equal(await run(clone, 'git', 'status', '--porcelain'), '')
  })

  await t.test('the npm packages', async (t) => {
    const [all, client] = [emptyFolder(), emptyFolder()]
    for (const [name, file, folder] of [
      ['leasehold', FILES.npm, all],
      ['@leasehold/client', FILES.client, client],
    ] as const) {
      await run(folder, 'npm', 'install', join(output, file))
      await assertInstallWorks(t, folder, name, await serve(t, all, 'npx', '--no', 'leasehold'))
      const read = (path: string) => readFileSync(join(folder, 'node_modules', name, path), 'utf8')
      t.match(JSON.parse(read('package.json')), { version, repository: { url: `git+${REPOSITORY}.git` } })
      t.notMatch(read('README.md'), /(?:\]\(|src=")(?!#|https:)/, 'no link is relative')
      t.match(read('LICENSE'), /Apache License/)
    }
    t.notOk(existsSync(join(client, 'node_modules/level')), 'the client installs no server')
  })

  await t.test("the README's example runs on the npm package and the archive's server", async (t) => {
    const folder = emptyFolder()
    await run(folder, 'npm', 'install', join(output, FILES.npm))
    await assertExampleRuns(t, folder, (await serve(t, folder, ...leasehold)).url, ['node'])
  })

  for (const file of [FILES.wheel, FILES.source])
    await t.test(file, async (t) => {
      const folder = emptyFolder()
      await run(folder, 'python3', '-m', 'pip', 'install', '--target', '.', join(output, file))
      const { url } = await serve(t, folder, ...leasehold)
      const program = `import leasehold
with leasehold.Client("${url}").lease("job", ttl=60, wait=60) as lease: print(leasehold.__version__, lease.token > 2**32)`
      t.equal(await run(folder, 'python3', '-c', program), `${version} True\n`)
      t.ok(existsSync(join(folder, 'leasehold/py.typed')))
      const metadata = readFileSync(join(folder, `some_name-${version}.dist-info/METADATA`), 'utf8')
      t.match(metadata, /^Name: Some-Name$/m)
      t.match(metadata, containing(`pip install ./${FILES.wheel}\n`))
      t.match(metadata, containing(`Project-URL: Repository, ${REPOSITORY}\n`))
      t.match(metadata, containing(`](${REPOSITORY}/blob/v${version}/docs/`))
    })

  await t.test("the Go module has the repository's path", async (t) => {
    const folder = emptyFolder()
    await run(folder, 'tar', '-xzf', join(output, FILES.go), '--strip-components=1')
    t.equal(await run(folder, 'go', 'list', '-m'), 'example.com/Owner/Name/go\n')
  })

  await t.test('the chart', async (t) => {
    const chart = [join(output, FILES.chart), '--set', 'mode=single,tls.secretName=tls,auth.adminKeySecret=admin']
    await run(bin, 'helm', 'lint', '--strict', ...chart)
    t.match(await run(bin, 'helm', 'template', ...chart), containing(`image: "example.com/owner/name:${version}"`))
  })

  await t.test('the archive has Node 26 with its license, and one LevelDB binary', async (t) => {
    t.match(await run(home, 'runtime/node', '--version'), /^v26\./)
    t.match(readFileSync(join(home, 'runtime/LICENSE'), 'utf8'), /^Node\.js is licensed/)
    t.match(await run(home, 'find', '.', '-name', '*.node'), /^.*classic-level.*\n$/)
  })

  await t.test('the archive serves the console, backs up and restores', async (t) => {
    const folder = emptyFolder()
    const { url, end } = await serve(t, folder, ...leasehold)
    t.equal((await fetch(`${url}/console/main.js`)).status, 200)
    t.equal(await run(folder, ...leasehold, 'run', 'job', '--url', url, '--', '/bin/echo', 'ran'), 'ran\n')
    await run(folder, ...leasehold, 'backup', 'backup', '--url', url)
    await run(folder, ...leasehold, 'restore', 'backup', '--data', 'restored')
    t.equal(await end(), 0)
  })

  await t.test("the archive's watchdog ends the command of a killed `run`", async (t) => {
    const { url } = await serve(t, bin, ...leasehold)
    const job = ['/bin/sh', '-c', '/bin/cat /proc/$$/environ; exec /bin/sleep 600']
    const command = ['leasehold', 'run', 'job', '--url', url, '--ttl', '1h', '--', ...job]
    const holder = startUnit(t, { command, env: { PATH: bin, 'app.mode': 'kept' } })
    await waitFor('the command runs with the whole environment', () => holder.output().includes('app.mode=kept'))
    // Resolves once the command has closed its output too.
    await holder.stop('SIGKILL')
    await t.resolves(run(bin, ...leasehold, 'lease', 'acquire', 'job', '--url', url, '--ttl', '1m'))
  })

  await t.test('the archive runs a development cluster', async (t) => {
    const [port] = await freePorts(6)
    const command = [...leasehold, 'dev', '--port', String(port), '--data', emptyFolder()]
    const dev = startUnit(t, { command, env: {} })
    await waitFor('all members serve', () => dev.output().includes('all members serve')).finally(() =>
      dev.stop('SIGTERM'),
    )
    t.equal(await dev.exited, 0)
  })

  await t.test("the archive runs the systemd unit's command", async (t) => {
    await run(home, 'diff', '-r', 'deploy', join(clone, 'deploy'))
    const [etc, [port, peerPort], ca] = [emptyFolder(), await freePorts(2), new CertificateAuthority('ca')]
    const { cert, key } = ca.issue('n1', { names: ['n1', 'localhost'] })
    const files = { 'member.crt': cert, 'member.key': key, 'ca.crt': ca.cert, 'admin.key': 'a'.repeat(64) }
    for (const [file, text] of Object.entries(files)) writeFileSync(join(etc, file), text)
    const replacements = {
      ',n2=n2.example.com:7421,n3=n3.example.com:7421': '',
      'n1.example.com': 'localhost',
      '0.0.0.0': '127.0.0.1',
      ':7420': `:${port}`,
      ':7421': `:${peerPort}`,
      '/etc/leasehold': etc,
      '/var/lib': etc,
    }
    const NOTIFY_SOCKET = join(etc, 'notify')
    const received = await notificationSocket(t, NOTIFY_SOCKET)
    const member = startUnit(t, unitCommand('leasehold.service', replacements, { PATH: bin, NOTIFY_SOCKET }))
    await waitFor('the member notifies systemd', () => received.includes('READY=1'))
    t.equal(await member.stop('SIGTERM'), 0)
  })

  await t.test('a failed check leaves no files', async (t) => {
    await run(clone, 'npm', 'pkg', 'set', 'bin.leasehold=missing.js')
    await t.rejects(release(), /publint.*missing\.js/s)
    t.notOk(existsSync(output))
    t.same(readdirSync(temporary), [])
  })
})

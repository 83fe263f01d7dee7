/** Checks the files in each tarball, and that each package runs with only its declared dependencies. */
import { execFile } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import t, { containing } from '#tap'

const run = promisify(execFile)
const ROOT = join(import.meta.dirname, '../../..')
const { assembleAll, assembleWorkspace } = (await import(
  pathToFileURL(join(ROOT, 'packaging/assemble.mjs')).href
)) as Record<'assembleAll', (into: string) => void> & Record<'assembleWorkspace', (name: string, into: string) => void>

interface Packed {
  readonly size: number
  readonly files: readonly { readonly path: string }[]
}

interface Manifest {
  readonly dependencies: Readonly<Record<string, string>>
}

const scratch = mkdtempSync(join(tmpdir(), 'leasehold-install-'))
t.teardown(() => rmSync(scratch, { recursive: true, force: true }))

/** Installs one package into its own folder, with only its declared dependencies. */
function install(name: string, source: string, assemble: (dist: string) => void) {
  const folder = join(scratch, basename(name))
  const modules = join(folder, 'node_modules')
  const home = join(modules, name)
  mkdirSync(home, { recursive: true })
  for (const file of ['package.json', 'README.md']) cpSync(join(ROOT, source, file), join(home, file))
  cpSync(join(ROOT, 'LICENSE'), join(home, 'LICENSE'))
  assemble(join(home, 'dist'))
  const { dependencies } = JSON.parse(readFileSync(join(home, 'package.json'), 'utf8')) as Manifest
  for (const dependency of Object.keys(dependencies)) {
    mkdirSync(dirname(join(modules, dependency)), { recursive: true })
    symlinkSync(join(ROOT, 'node_modules', dependency), join(modules, dependency))
  }
  return { folder, home }
}

const client = install('@leasehold/client', 'client', (dist) => assembleWorkspace('client', dist))
const all = install('leasehold', '.', assembleAll)

/** A script that requires and imports every entry point of a package, and takes a lease in an in-memory cluster. */
const USE = `
  const { createClient, LeaseholdError } = require(NAME)
  require(NAME + '/lease')
  const { createFence } = require(NAME + '/fence')
  const { rateLimitHook } = require(NAME + '/ratelimit')
  const use = async () => {
    const imported = await import(NAME)
    for (const entry of ['/lease', '/fence', '/ratelimit']) await import(NAME + entry)
    const cluster = await (LOAD(NAME + '/testing')).createTestCluster()
    const [first, second] = [cluster.client({ name: 'first' }), cluster.client({ name: 'second' })]
    const { token } = await first.acquire('jobs', { ttl: '10s' })
    const error = await second.acquire('jobs', { ttl: '10s' }).catch((error) => error)
    await cluster.close()
    const kinds = [LeaseholdError, imported.LeaseholdError, imported.LeaseHeldError, imported.LeaseLostError]
    const separateCopies = LeaseholdError !== imported.LeaseholdError
    return { token, kinds: kinds.map((kind) => error instanceof kind), separateCopies }
  }
  use().then((result) => console.log(JSON.stringify({
    ...result,
    functions: [createClient, createFence, rateLimitHook].map((one) => typeof one),
    leakedRequire: typeof globalThis.require,
  })))
`

async function runSmokeTest(folder: string, name: string, load = 'require'): Promise<unknown> {
  const program = USE.replaceAll('NAME', JSON.stringify(name)).replace('LOAD', load)
  // Behave like older Node versions and jest, which cannot require ES modules.
  const flags = process.allowedNodeEnvironmentFlags.has('--experimental-require-module')
    ? ['--no-experimental-require-module']
    : []
  const { stdout } = await run(process.execPath, [...flags, '-e', program], { cwd: folder })
  return JSON.parse(stdout)
}

const EXPECTED = {
  token: 1,
  kinds: [true, true, true, false],
  separateCopies: true,
  functions: ['function', 'function', 'function'],
}

t.test('the client runs with three small dependencies', async (t) => {
  t.match(await runSmokeTest(client.folder, '@leasehold/client'), EXPECTED)
  t.match(await runSmokeTest(client.folder, '@leasehold/client', 'await import'), EXPECTED)
})

t.test('the leasehold package provides both the client and the CLI', async (t) => {
  t.match(await runSmokeTest(all.folder, 'leasehold'), EXPECTED)
  const { version, bin } = JSON.parse(readFileSync(join(all.home, 'package.json'), 'utf8'))
  const { stdout } = await run(process.execPath, [join(all.home, bin.leasehold), '--version'], { cwd: all.folder })
  t.match(stdout, containing(version))
})

t.test('tarballs contain only compiled code, the console, manifests, the README and the license', async (t) => {
  const args = ['pack', client.home, all.home, '--dry-run', '--json', '--ignore-scripts']
  const { stdout } = await run('npm', args, { cwd: scratch, maxBuffer: 2 ** 24 })
  const [small, large] = (JSON.parse(stdout) as Packed[]).map(({ size, files }) => {
    const paths = files.map(({ path }) => path)
    return { size, others: paths.filter((path) => !/^dist\/[\w/.-]+\.(c?js|d\.ts)$/.test(path)).sort() }
  })
  t.ok(small!.size < 600_000, `${small!.size} bytes`)
  t.same(small!.others, ['LICENSE', 'README.md', 'dist/cjs/package.json', 'package.json'])
  const assets = ['icon.svg', 'index.html', 'licenses.txt', 'style.css'].map(
    (name) => `dist/http/console-assets/${name}`,
  )
  t.same(large!.others, ['LICENSE', 'README.md', 'dist/cjs/package.json', ...assets, 'package.json'])
})

/**
 * Packs each package, and runs it with only its declared dependencies. Those are linked from the clone, so they have the
 * lockfile's versions, and no registry is needed.
 */
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join, posix } from 'node:path'
import { pathToFileURL } from 'node:url'
import t, { containing } from '#tap'
import { assertInstallWorks, emptyFolder, pack, run, serve } from './fixture.js'

const ROOT = join(import.meta.dirname, '../../..')
const { assembleWorkspace } = (await import(pathToFileURL(join(ROOT, 'packaging/assemble.mjs')).href)) as {
  assembleWorkspace(name: string, outdir: string): Promise<void>
}

interface Manifest {
  readonly name: string
  readonly version: string
  readonly exports: object
  readonly dependencies: object
}

/** Installs a workspace, or the root package, into a new folder. It avoids the pack hooks, which change the clone. */
async function install(workspace: string) {
  const manifest = JSON.parse(readFileSync(join(ROOT, workspace, 'package.json'), 'utf8')) as Manifest
  const [source, folder] = [emptyFolder(), emptyFolder()]
  writeFileSync(join(source, 'package.json'), JSON.stringify({ ...manifest, scripts: {} }))
  if (workspace === '.') cpSync(join(ROOT, 'dist'), join(source, 'dist'), { recursive: true })
  else await assembleWorkspace(workspace, join(source, 'dist'))
  if (workspace === 'server') cpSync(join(ROOT, 'server/bin'), join(source, 'bin'), { recursive: true })

  const home = join(folder, 'node_modules', manifest.name)
  mkdirSync(home, { recursive: true })
  await run(home, 'tar', '-xzf', await pack(source), '--strip-components=1')
  for (const dependency of Object.keys(manifest.dependencies)) {
    const link = join(folder, 'node_modules', dependency)
    mkdirSync(dirname(link), { recursive: true })
    symlinkSync(join(ROOT, 'node_modules', dependency), link)
  }
  const subpaths = Object.keys(manifest.exports).filter((subpath) => subpath !== './package.json')
  return { ...manifest, source, folder, home, entryPoints: subpaths.map((path) => posix.join(manifest.name, path)) }
}

const all = await install('.')
const client = await install('client')
const server = await install('server')
const protocol = await install('protocol')

const LOADERS = ['await import', 'require']
/** Behave like Jest and older Node versions, which cannot require ES modules. */
const NO_REQUIRE_ESM = process.allowedNodeEnvironmentFlags.has('--experimental-require-module')
  ? ['--no-experimental-require-module']
  : []

/** Runs the body of an async function in a new process, and returns its result. */
async function evaluate(folder: string, body: string, ...flags: string[]): Promise<unknown> {
  writeFileSync(join(folder, 'program.cjs'), `(async () => {${body}})().then(JSON.stringify).then(console.log)`)
  return JSON.parse(await run(folder, process.execPath, ...NO_REQUIRE_ESM, ...flags, 'program.cjs'))
}

function classNames(module: object): string[] {
  const classes = Object.values(module).filter((value) => typeof value === 'function' && /^class\b/.test(`${value}`))
  return classes.map(({ name }) => name).sort()
}

for (const installed of [all, client, server, protocol]) {
  const { name, source, folder, home, entryPoints } = installed
  const loaders = [all, client].includes(installed) ? LOADERS : ['await import']
  const importUnbundled = () =>
    Promise.all(entryPoints.map((entry) => import(entry.replace(/^leasehold/, '@leasehold/client'))))

  t.test(`${name}: the tarball has every assembled file, and each entry point has all its exports`, async (t) => {
    const filesIn = (root: string) => readdirSync(join(root, 'dist'), { recursive: true }).sort()
    t.same(filesIn(home), filesIn(source))
    const expected = (await importUnbundled()).map((module) => Object.keys(module).sort())
    for (const load of loaders) {
      const lists = entryPoints.map((entry) => `Object.keys(${load}('${entry}')).sort()`)
      t.same(await evaluate(folder, `return [${lists.join()}]`), expected, load)
    }
  })

  t.test(`${name}: every exported class keeps its name`, async (t) => {
    const expected = (await importUnbundled()).map(classNames)
    for (const load of loaders) {
      const modules = entryPoints.map((entry) => `${load}('${entry}')`)
      t.same(await evaluate(folder, `return [${modules.join()}].map(${classNames})`), expected, load)
    }
  })
}

for (const { name, folder, entryPoints } of [all, client]) {
  for (const load of LOADERS) {
    t.test(`${name} (${load}): errors are instances of the classes of every entry point`, async (t) => {
      const program = `
        const cluster = await (${load}('${name}/testing')).createTestCluster()
        const lease = await cluster.client().acquire('jobs')
        const held = await cluster.client().acquire('jobs').catch((error) => error)
        await cluster.close()
        const { createFence, memoryFenceStore } = ${load}('${name}/fence')
        const fence = createFence(memoryFenceStore())
        await fence.check('jobs', 2)
        const fenced = await fence.check('jobs', 1).catch((error) => error)
        const matches = []
        for (const entry of ['${name}', '${name}/lease', '${name}/fence'])
          for (const module of [require(entry), await import(entry)]) {
            const classes = Object.keys(module).filter((key) => key.endsWith('Error')).sort()
            matches.push([held, fenced].map((error) => classes.filter((key) => error instanceof module[key])))
          }
        const names = [lease, held, fenced].map((value) => value.constructor.name)
        return { matches, names, leakedRequire: 'require' in globalThis }`
      const inMain = [
        ['LeaseHeldError', 'LeaseholdError'],
        ['LeaseLostError', 'LeaseholdError'],
      ]
      const inFence = [[], ['FencedError']]
      t.same(await evaluate(folder, program), {
        matches: [inMain, inMain, inMain, inMain, inFence, inFence],
        names: ['Lease', 'LeaseHeldError', 'FencedError'],
        leakedRequire: false,
      })
    })

    t.test(`${name} (${load}): the embedded server's stack traces are readable`, async (t) => {
      const program = `
        const { TestMember } = ${load}('${name}/testing')
        const missingDisk = null
        return TestMember.start(missingDisk).catch((error) => error.stack)`
      t.match(await evaluate(folder, program), /at (async )?openStore \(.*\.js:\d+:\d\d?\)/)
      t.match(
        await evaluate(folder, program, '--enable-source-maps'),
        /at (async )?openStore \(.*server\/storage\/[\w/-]+\.ts:\d+/,
      )
    })
  }

  t.test(`${name}: mocking libraries can replace every CommonJS export`, async (t) => {
    const program = `
      const modules = ${JSON.stringify(entryPoints)}.map((entry) => require(entry))
      const fixed = modules.flatMap((module) =>
        Object.keys(module).filter((key) => !Reflect.defineProperty(module, key, { get: () => 'mock' })))
      return { fixed, esModule: modules.every((module) => module.__esModule) }`
    t.same(await evaluate(folder, program), { fixed: [], esModule: true })
  })

  t.test(`${name}: the public types compile in both module systems, without @types/node`, async (t) => {
    const imports = entryPoints.filter((entry) => !entry.endsWith('/internals'))
    const text = imports.map((entry, at) => `export * as entry${at} from '${entry}'\n`).join('')
    const files = ['types.cts', 'types.mts']
    for (const file of files) writeFileSync(join(folder, file), text)
    const tsc = join(ROOT, 'node_modules/typescript/bin/tsc')
    t.equal(await run(folder, process.execPath, tsc, '--strict', '--noEmit', '--module', 'node16', ...files), '')
  })
}

for (const [{ name, version, folder, home }, bin] of [
  [all, 'dist/cli/main.js'],
  [server, 'bin/leasehold.mjs'],
] as const)
  t.test(`${name}: the command serves, and has its dependencies' licenses`, async (t) => {
    const command = join(home, bin)
    t.match(await run(folder, process.execPath, command, '--version'), containing(version))
    const member = await serve(t, folder, process.execPath, command)
    for (const path of ['console/main.js', 'openapi.json', 'metrics'])
      t.equal((await fetch(`${member.url}/${path}`)).status, 200, path)
    await assertInstallWorks(t, all.folder, 'leasehold', member)
    t.match(readFileSync(join(home, 'dist/cli/licenses.txt'), 'utf8'), /^fastify .*\n\nMIT License/m)
  })

t.test('the files that the bundle finds through import.meta.url exist', async (t) => {
  const folder = join(all.home, 'dist/cli')
  const scripts = readdirSync(folder).filter((name) => name.endsWith('.js'))
  const code = scripts.map((name) => readFileSync(join(folder, name), 'utf8')).join('')
  const paths = [...code.matchAll(/new URL\d*\("(.+?)", import\.meta\.url\)/g)].map(([, path]) => path!)
  t.ok(paths.includes('./scan-worker.js'))
  for (const path of paths) t.ok(existsSync(join(folder, path)), path)
})

t.test('running processes survive an upgrade, which deletes their chunks', async (t) => {
  const { folder, home } = await install('.')
  const cli = join(home, 'dist/cli')
  const member = await serve(t, folder, process.execPath, join(cli, 'main.js'))
  const chunks = readdirSync(cli).filter((name) => /-[A-Z\d]{8}\.js$/.test(name))
  t.not(chunks.length, 0)
  for (const name of chunks) rmSync(join(cli, name))

  for (const path of ['console/main.js', 'openapi.json', 'metrics'])
    t.equal((await fetch(`${member.url}/${path}`)).status, 200, path)
  await assertInstallWorks(t, folder, 'leasehold', member)
  const imports = [...readFileSync(join(cli, 'watchdog.child.js'), 'utf8').matchAll(/import\("(.+?)"\)/g)]
  t.not(imports.length, 0)
  for (const [, path] of imports) t.ok(existsSync(join(cli, path!)), `the watchdog finds ${path}`)
})

t.test('the scripts that a running 0.4.0 starts keep their paths', async (t) => {
  for (const path of ['cli/run/watchdog.child.js', 'leveldb/scan-worker.js']) {
    const script = join(all.home, 'dist', path)
    const [, target = ''] = /^import '(.*)'/.exec(readFileSync(script, 'utf8')) ?? []
    t.equal(join(dirname(script), target), join(all.home, 'dist/cli', posix.basename(path)))
  }
})

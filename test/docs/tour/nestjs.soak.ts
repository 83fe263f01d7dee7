/** Compiles the NestJS guide's files as a Nest project does, and runs two replicas of the app. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { leaseName } from '@leasehold/client'
import t from '#tap'
import { isListening } from '../../support/listen.js'
import { inProcess, scratch } from '../../support/process.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { freePorts } from '../../support/system/ports.js'
import { waitFor } from '../../support/until.js'
import { blocksOf } from './blocks.js'
import { ROOT } from './pages.js'
import { edited, startProgram } from './programs.js'
import { countOf, exitOf, untilPrinted } from './recipes.js'
import { Terminal } from './terminal.js'
import { adaptService } from './walk.js'

const blocks = blocksOf(readFileSync(join(ROOT, 'examples/nestjs.md'), 'utf8'))

/** The options of a project from `nest new --strict` that affect types or the emitted code. */
const compilerOptions = {
  module: 'nodenext',
  target: 'es2025',
  strict: true,
  isolatedModules: true,
  experimentalDecorators: true,
  emitDecoratorMetadata: true,
  skipLibCheck: true,
  types: ['node'],
  rootDir: 'src',
  outDir: 'dist',
}

/** The job fires every second, and runs while the file `hold` exists. A database module logs when it closes. */
const EDITS: Record<string, Record<string, string>> = {
  'src/main.ts': { 'listen(3000': 'listen(process.env.PORT!' },
  'src/reports.service.ts': {
    'import {':
      "import { existsSync } from 'node:fs'\nimport { setTimeout as sleep } from 'node:timers/promises'\nimport {",
    '0 3 * * *': '* * * * * *',
    '// your work':
      "; while (existsSync(process.env.HOLD!)) await sleep(20); console.log('job ended', signal.aborted) //",
  },
  'src/app.module.ts': {
    '@Module({': `@Module({}) class Database { onApplicationShutdown() { console.log('database closed') } }\n@Module({`,
    'imports: [': 'imports: [Database, ',
    'await this.leasehold': "console.log('draining'); await this.leasehold",
    "'25s'": "'1h'",
  },
}

function writeProject(folder: string): void {
  const write = (name: string, text: string) => {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), text)
  }
  for (const { text } of blocks.filter(({ language }) => language === 'ts')) {
    const name = /^\/\/ (\S+)\n/.exec(text)![1]!
    write(name, edited(text.replaceAll("timeout: '2s'", "timeout: '1m'"), EDITS[name] ?? {}))
  }
  write('package.json', '{}')
  write('tsconfig.json', JSON.stringify({ compilerOptions }))
  mkdirSync(join(folder, 'node_modules'))
  symlinkSync(ROOT, join(folder, 'node_modules/leasehold'))
  for (const name of ['@nestjs', '@types'])
    symlinkSync(join(ROOT, 'node_modules', name), join(folder, 'node_modules', name))
}

t.test('the NestJS app limits requests, runs its job once, and drains', async (t) => {
  const folder = scratch(t)
  writeProject(folder)
  const tsc = join(ROOT, 'node_modules/typescript/bin/tsc')
  const { status, stdout } = spawnSync(process.execPath, [tsc, '-p', folder], { encoding: 'utf8' })
  t.same({ status, stdout }, { status: 0, stdout: '' }, 'it compiles')

  const cluster = new ProcessCluster(t)
  const LEASEHOLD_URL = cluster.url(await cluster.serve('n1'))
  const terminal = new Terminal(folder, {
    PATH: `${join(ROOT, 'node_modules/.bin')}:${process.env.PATH}`,
    LEASEHOLD_URL,
  })
  t.teardown(() => terminal.close())
  const [quotas, requests, output] = blocks.filter(({ note }) => note === 'nest').map(({ text }) => text)
  t.match(await terminal.run(quotas!.replace(' 2/m', ' 2/h')), { code: 0 })

  const HOLD = join(folder, 'hold')
  writeFileSync(HOLD, '')
  const ports = await freePorts(2)
  const replicas = ports.map((port) =>
    startProgram(t, 'js', `import ${JSON.stringify(join(folder, 'dist/main.js'))}`, {
      LEASEHOLD_URL,
      HOLD,
      PORT: `${port}`,
    }),
  )
  for (const port of ports) await waitFor('the replica listens', () => isListening(port))
  const statusOf = async (at: number, path: string, headers: Record<string, string> = {}) =>
    (await fetch(`http://127.0.0.1:${ports[at]}${path}`, { method: 'POST', headers })).status

  t.same(await terminal.run(adaptService(requests!, ports[0]!)), { code: 0, output: `${output}\n` })
  t.equal(await statusOf(1, '/teams/red/exports'), 429, "the replicas share the route's limit")
  await inProcess(['lease', 'acquire', `exports/${leaseName('green')}`, '--ttl', '1h'], { LEASEHOLD_URL })
  t.equal(await statusOf(1, '/teams/green/exports'), 409, 'a held lock is a conflict')

  await inProcess(['quota', 'set', 'api/by-address', '--per-key', '--rate', '1/h'], { LEASEHOLD_URL })
  const from = (at: number, address: string) => statusOf(at, '/other', { 'x-forwarded-for': address })
  const statuses = [await from(0, '203.0.113.7'), await from(1, '203.0.113.7'), await from(1, '198.51.100.1')]
  t.same(statuses, [404, 429, 404], 'every path is limited by address')

  const runner = await waitFor('the job starts', () => replicas.find((one) => countOf(one, 'writing the report')))
  const other = replicas.find((one) => one !== runner)!
  t.equal(countOf(other, 'writing the report'), 0, 'one replica runs it')
  runner.child.kill('SIGTERM')
  await untilPrinted(runner, 'draining')
  rmSync(HOLD)
  t.equal(await exitOf(runner), 'SIGTERM')
  t.match(
    runner.output(),
    /draining\n.*job ended false\n.*database closed\n/s,
    'the job finishes before the database closes',
  )
  await untilPrinted(other, 'writing the report')
  const [first, next] = [runner, other].map((one) => /writing the report since ([\d:.TZ-]+)/.exec(one.output())![1]!)
  t.ok(first! < next!, 'the other replica goes on with the next span')
})

/** Tests the plan and the scheduler directly, and the whole runner on a folder of stand-in test files. */
import { execFile } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import t, { type Test } from '#tap'
import { seedOfCommit } from '../support/seed.js'
import { BACKGROUND_JOBS, compiled, plan, RULES, schedule, select, testFiles } from './plan.js'

t.test('files are selected by source, output or folder', async (t) => {
  const all = ['test/a/x.long.ts', 'test/a/x.test.ts', 'test/ab/y.test.ts', 'test/raft/z.test.ts']
  t.strictSame(select(all, [], false), all.slice(1))
  t.strictSame(select(all, [], true), [all[0], all[3]], 'seeded quick tests are in the long suite too')
  t.strictSame(select(all, ['./test/dist/a/x.long.js', 'test/a/', 'test/a/x.test.ts'], false), all.slice(0, 2))
  t.strictSame(select(all, ['test/a'], true), [all[0]])
  t.throws(() => select(all, ['test/a', 'test/b'], false), /test\/b is neither a test file nor a folder/)
})

t.test('the plan has every file once, and every rule applies to a file', async (t) => {
  const all = testFiles()
  const planned = plan(all).flatMap(({ files }) => files)
  t.strictSame(planned.sort(), all)
  const unused = RULES.filter(({ prefix }) => !all.some((file) => file.startsWith(prefix) && !file.endsWith('.test.ts')))
  t.strictSame(unused, [])
})

t.test('jobs overlap as far as their weights allow', async (t) => {
  const names = [
    'deploy/pods',
    'a/a',
    'a/b',
    'install/installs',
    'install/programs',
    'console/console',
    'simulation/raft',
  ]
  const running = new Set<string>()
  const starts: string[] = []
  await schedule(plan(names.map((name) => `test/${name}.long.ts`)), async (job) => {
    const name = /(\w+)\.long/.exec(job.name)![1]!
    starts.push([...running.add(name)].join())
    for (let turn = 0; turn < ({ raft: 30, installs: 1, programs: 3, console: 7, b: 6 }[name] ?? 2); turn++)
      await setImmediate()
    running.delete(name)
  })
  t.strictSame(starts.slice(2), [
    'raft,installs,programs',
    'raft,programs,console',
    'raft,console,a',
    'raft,console,b',
    'raft,pods',
  ])
})

t.test('background jobs wait for each other, and delay no other job', async (t) => {
  const background = Array.from({ length: BACKGROUND_JOBS + 2 }, (_, at) => `test/simulation/${at}.long.ts`)
  const starts: string[] = []
  let [running, runningMax] = [0, 0]
  await schedule(plan([...background, 'test/deploy/pods.soak.ts']), async ({ name }) => {
    starts.push(name)
    if (!background.includes(name)) return
    runningMax = Math.max(runningMax, ++running)
    await setImmediate()
    running--
  })
  t.strictSame(starts, background.toSpliced(BACKGROUND_JOBS, 0, 'test/deploy/pods.soak.ts'))
  t.strictSame({ running, runningMax }, { running: 0, runningMax: BACKGROUND_JOBS })
})

t.test('the seed follows from the commit hash, and is 1 outside a repository', async (t) => {
  t.not(seedOfCommit('32c0ba7f00'), seedOfCommit('f495f07000'))
  t.equal(seedOfCommit(''), 1)
})

/** Runs the runner on files with the given code. Returns its exit code, and its summary without the time. */
function runOn(t: Test, files: Readonly<Record<string, string>>, ...args: string[]): Promise<[unknown, string[]]> {
  const cwd = t.testdir({ 'package.json': '{ "type": "module" }' })
  for (const [name, code] of Object.entries(files))
    for (const path of [`test/${name}.ts`, compiled(`test/${name}.ts`)]) {
      mkdirSync(dirname(join(cwd, path)), { recursive: true })
      writeFileSync(join(cwd, path), `import t from '${import.meta.resolve('tap')}'\n${code}`)
    }
  const options = { cwd, env: { PATH: process.env.PATH, TEST_SEED: '7' } }
  return new Promise((resolve) =>
    execFile(process.execPath, [join(import.meta.dirname, 'main.js'), ...args], options, (error, stdout) => {
      const summary = stdout.split('\n').filter((line) => /^(?:\w[\w ]*: | {2}\S| {4}[-+]\d)/.test(line))
      resolve([error?.code ?? 0, summary.filter((line) => !/^(?:(?:not )?ok|time:) /.test(line))])
    }),
  )
}

const PASSES = "t.test('passes', async (t) => t.pass())"
const skips = (reason: string) => `t.test('outer', async (t) => t.test('inner', { skip: '${reason}' }, () => {}))`
const failed = (name: string, ...why: string[]) => [
  `failed: test/${name}.ts`,
  ...why,
  `  again: TEST_SEED=7 npm test -- test/${name}.ts`,
]

t.test('a skipped test is listed with its reason', async (t) => {
  t.strictSame(await runOn(t, { 'a/a.test': PASSES, 'a/b.test': skips('needs etcd') }), [
    0,
    ['skipped: test/a/b.test.ts: inner (needs etcd)', 'tests: 2 passed, 0 failed, 1 skipped'],
  ])
})

t.test('failed tests, empty and cut-short files, and missing programs fail the run', async (t) => {
  const files = {
    'a/differs.test': "t.test('differs', async (t) => t.equal(1, 2))",
    'a/passes.test': PASSES,
    'b/empty.test': '',
    'b/fails.test': "throw new Error('oops')",
    'b/program.test': skips('needs etcd'),
    'b/root.test': skips('network namespaces need root'),
    'b/uncaught.test': "t.test('rejects', () => new Promise(() => void Promise.reject(new Error('stray'))))",
    'c/exits.long': `await ${PASSES}\nprocess.exit(0)`,
  }
  const paths = Object.keys(files).map((name) => `test/${name}.ts`)
  t.strictSame(await runOn(t, files, '--require-programs', ...paths), [
    1,
    [
      'skipped: test/b/program.test.ts: inner (needs etcd)',
      'skipped: test/b/root.test.ts: inner (network namespaces need root)',
      ...failed('a/differs.test', '  differs', '    -2', '    +1'),
      ...failed('b/empty.test', '  the file has no tests'),
      ...failed('b/fails.test', '  oops'),
      ...failed('b/program.test', '  inner: skipped: needs etcd'),
      ...failed('b/uncaught.test', '  rejects'),
      ...failed('c/exits.long', '  the process ended with exit code 1', '  it exited before the end of a test file'),
      'tests: 4 passed, 6 failed, 2 skipped',
    ],
  ])
})

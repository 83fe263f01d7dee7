/** Runs scripts/build.mjs in a stand-in clone, whose npm, compiler and packager only print their names. */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t from '#tap'
import { mainPathIn } from '../../support/system/main-path.js'

const lockfile = (version: string) =>
  JSON.stringify({ packages: { 'node_modules/ws': { version }, 'node_modules/typescript': { version, dev: true } } })

const FILES = {
  'scripts/build.mjs': readFileSync(new URL('../../../../scripts/build.mjs', import.meta.url), 'utf8'),
  'bin/npm': `#!/bin/sh
    echo step install; mkdir -p node_modules/ws node_modules/typescript/bin
    echo 'console.log("step compile in " + process.env.PWD)' > node_modules/typescript/bin/tsc
    [ "$FAIL" != install ] && cp package-lock.json node_modules/.package-lock.json`,
  'packaging/build.mjs': `
    import { execSync } from 'node:child_process'
    console.log('step package')
    execSync('for w in protocol server client console; do mkdir -p $w/dist; : > $w/dist/tsconfig.tsbuildinfo; done')
    execSync('mkdir -p dist/cli; : > dist/cli/main.js; [ "$FAIL" != package ]', { stdio: 'ignore' })`,
  'package.json': '{}',
  'package-lock.json': lockfile('1'),
  ...Object.fromEntries(['protocol', 'server', 'client', 'console'].map((name) => [`${name}/a.ts`, ''])),
  'tsconfig.base.json': '',
  'docs/monitoring/runbook.md': '',
}

function writeIn(root: string, path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true })
  writeFileSync(join(root, path), text, { mode: 0o755 })
}

t.test('a clone is installed and built exactly when it must be', async (t) => {
  const root = t.testdir()
  const write = (path: string, text = '') => writeIn(root, path, text)
  const remove = (path: string) => rmSync(join(root, path), { recursive: true })
  const steps = (flags: string[] = [], FAIL = '') => {
    const options = { env: { PATH: `${root}/bin:${process.env.PATH}`, FAIL }, encoding: 'utf8' } as const
    const { status, stdout, stderr } = spawnSync(process.execPath, [`${root}/scripts/build.mjs`, ...flags], options)
    t.strictSame([status, stdout], [FAIL === '' ? 0 : 1, ''])
    return stderr.match(/(?<=^step )\w+/gm)?.join() ?? ''
  }
  for (const [path, text] of Object.entries(FILES)) write(path, text)

  t.equal(steps([], 'install'), 'install')
  t.equal(steps(), 'install,compile,package', 'after an interrupted install')
  t.equal(steps(), '', 'the second time')
  t.equal(mainPathIn(root), join(root, 'dist/cli/main.js'), 'tests run the bundle')
  write('server/a.ts', 'changed')
  t.equal(mainPathIn(root), join(root, 'server/dist/cli/main.js'), 'unless it is stale')
  t.equal(steps([], 'package'), 'compile,package', 'after an edit')
  write('.build-lock', String(spawnSync('true').pid))
  t.equal(mainPathIn(root), join(root, 'server/dist/cli/main.js'), 'or incomplete')
  t.equal(steps(), 'compile,package', 'after an interrupted build')
  write('docs/monitoring/runbook.md', 'changed')
  t.equal(steps(), 'compile,package', 'after an edit of the runbook, which the console includes')
  write('server/dist/a.js.map')
  remove('server/a.ts')
  t.equal(steps(), 'compile,package', 'after a deletion')
  t.notOk(existsSync(join(root, 'server/dist/a.js.map')), 'whose output is removed')
  remove('node_modules/typescript')
  t.equal(steps(), '', 'a built server needs no development packages')
  t.equal(steps(['--tests']), 'install,compile', 'but the tests do')
  write('package-lock.json', lockfile('2'))
  t.equal(steps(['--force']), 'compile,package', 'npm itself is installing')
  t.equal(steps(), 'install', 'after the lockfile changed')
})

t.test('in a clone that is reached through a symbolic link, the compiler gets the real path', async (t) => {
  const folder = realpathSync(t.testdir())
  const [root, link] = [join(folder, 'clone'), join(folder, 'link')]
  for (const [path, text] of Object.entries(FILES)) writeIn(root, path, text)
  symlinkSync(root, link)
  const options = { cwd: link, env: { PATH: `${root}/bin:${process.env.PATH}`, PWD: link }, encoding: 'utf8' } as const
  const { status, stderr } = spawnSync(process.execPath, ['scripts/build.mjs'], options)
  t.same([status, /^step compile in (.*)/m.exec(stderr)?.[1]], [0, root])
})

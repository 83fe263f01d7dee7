/** Runs the Python client's tests, ruff and mypy, and at full effort installs the package with pip and with uv. */

import { execFile, spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t, { type Test } from '#tap'
import { blocksOf } from '../docs/tour/blocks.js'
import { modulesMissing } from '../docs/tour/programs.js'
import { atFullEffort, scaled } from '../support/effort.js'
import { scratch } from '../support/process.js'
import { MAIN } from '../support/system/main-path.js'
import { pythonMissing } from './python.js'
import { runUnitTests } from './python-unit-tests.js'

const ROOT = fileURLToPath(new URL('../../../', import.meta.url))
const PROJECT = join(ROOT, 'python')
const REFERENCE_GENERATOR = join(ROOT, 'test', 'docs', 'python_reference.py')
/** The soak runs every unit test, at full effort. */
const EXPECTED_SKIPS = scaled<string[]>([], ['only at full effort'])

/** The reason to skip, or false if the command succeeds. */
function missing(what: string, program: string, ...args: string[]): string | false {
  return spawnSync(program, args).status === 0 ? false : `needs ${what}: run scripts/install-test-tools.sh`
}

/** Asserts that the command succeeds, and returns its output. The runner's NODE_OPTIONS are not passed on. */
function run(t: Test, command: readonly string[], cwd = PROJECT, env: NodeJS.ProcessEnv = {}): Promise<string> {
  const [program = '', ...args] = command
  const options = { cwd, env: { ...process.env, NODE_OPTIONS: '', PYTHONDONTWRITEBYTECODE: '1', ...env } }
  return new Promise((resolve) => {
    execFile(program, args, options, (error, stdout, stderr) => {
      t.equal(error?.code ?? error?.signal ?? 0, 0, command.join(' '), { output: stdout + stderr })
      resolve(stdout + stderr)
    })
  })
}

const noPython = pythonMissing()
const noSetuptools = missing(
  'pip and setuptools 77',
  'python3',
  '-c',
  'import setuptools, pip; assert int(setuptools.__version__.split(".")[0]) >= 77',
)

let skip = noPython
await t.test('the unit tests pass against real members', { skip }, (t) => runUnitTests(t, EXPECTED_SKIPS))

skip = missing('ruff', 'ruff', '--version')
await t.test('ruff', { skip }, async (t) => {
  const files = [
    '--no-cache',
    '--config',
    'pyproject.toml',
    '.',
    REFERENCE_GENERATOR,
    join(ROOT, 'test', 'python'),
    join(ROOT, 'test', 'system', 'conformance'),
  ]
  await run(t, ['ruff', 'check', ...files])
  await run(t, ['ruff', 'format', '--check', ...files])
})

skip = missing('mypy', 'mypy', '--version')
await t.test('mypy', { skip }, async (t) => {
  await run(t, ['mypy', '--strict', 'src', REFERENCE_GENERATOR])
})

skip = noPython || noSetuptools
await atFullEffort(t)?.test('pip installs a wheel and a Git URL, offline', { skip }, async (t) => {
  const work = scratch(t)
  // A repository of the working tree, so that uncommitted changes are tested too.
  const repository = join(work, 'repository')
  cpSync(PROJECT, join(repository, 'python'), { recursive: true, filter: (path) => !/_cache|__pycache__/.test(path) })
  const git = ['git', '-c', 'user.name=test', '-c', 'user.email=test@example.com', '-c', 'commit.gpgsign=false']
  for (const args of [['init'], ['add', '.'], ['commit', '-m', 'test']]) await run(t, [...git, ...args], repository)

  const offline = ['--no-index', '--no-build-isolation', '--no-cache-dir', '--disable-pip-version-check']
  await run(t, ['python3', '-m', 'pip', 'wheel', ...offline, '-w', 'wheels', './repository/python'], work)
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
  const wheel = `leasehold-${version}-py3-none-any.whl`
  t.same(readdirSync(join(work, 'wheels')), [wheel], 'its version is that of the server')

  const sources = { wheel: join('wheels', wheel), git: `git+file://${repository}#subdirectory=python` }
  for (const [name, source] of Object.entries(sources)) {
    // The system's packages supply pip and setuptools.
    await run(t, ['python3', '-m', 'venv', '--without-pip', '--system-site-packages', name], work)
    const python = join(work, name, 'bin', 'python')
    await run(t, [python, '-m', 'pip', 'install', ...offline, source], work)
    const script = 'import leasehold, os; print(leasehold.__path__[0], os.listdir(leasehold.__path__[0]))'
    t.match(await run(t, [python, '-I', '-c', script], work), new RegExp(`/${name}/lib/.*'py.typed'`))
    const about = `import importlib.metadata, leasehold.middleware
print(leasehold.__version__, importlib.metadata.distribution('leasehold').read_text('licenses/LICENSE'), end='')`
    t.equal(
      await run(t, [python, '-I', '-c', about], work),
      `${version} ${readFileSync(join(ROOT, 'LICENSE'), 'utf8')}`,
    )
  }
})

skip = noPython || noSetuptools || missing('uv', 'uv', '--version') || modulesMissing('pytest')
await atFullEffort(t)?.test(
  "a new project adds the wheel with uv, offline, and passes the guide's tests",
  { skip },
  async (t) => {
    const work = scratch(t)
    const [source, bin, project] = [join(work, 'source'), join(work, 'bin'), join(work, 'project')]
    cpSync(PROJECT, source, { recursive: true, filter: (path) => !/_cache|__pycache__/.test(path) })
    mkdirSync(bin)
    writeFileSync(join(bin, 'leasehold'), `#!/bin/sh\nexec '${process.execPath}' '${MAIN}' "$@"\n`, { mode: 0o755 })
    const python = (await run(t, ['python3', '-c', 'import sys; print(sys.executable)'])).trim()
    const env = {
      PATH: `${bin}:${process.env.PATH}`,
      UV_OFFLINE: '1',
      UV_NO_CONFIG: '1',
      UV_CACHE_DIR: join(work, 'cache'),
      LEASEHOLD_TEST_SERVER: '',
    }
    await run(t, ['uv', 'build', '--wheel', '--no-build-isolation', '--python', python, '-o', '../wheels'], source, env)
    await run(t, ['uv', 'init', '--bare', '--python', python, 'project'], work, env)
    const wheel = join(work, 'wheels', readdirSync(join(work, 'wheels')).find((name) => name.endsWith('.whl'))!)
    await run(t, ['uv', 'add', '--python', python, wheel], project, env)

    // pytest cannot be downloaded, so it comes from the test tools.
    const tools = await run(t, [python, '-c', 'import pytest; print(pytest.__path__[0])'])
    const withPytest = { ...env, PYTHONPATH: join(tools.trim(), '..') }
    const pytest = ['uv', 'run', 'python', '-m', 'pytest', '-q']
    writeFileSync(join(project, 'test_plain.py'), 'import sys\ndef test(): assert "leasehold" not in sys.modules\n')
    t.match(await run(t, pytest, project, withPytest), /^1 passed/m, 'installing the package does not load it')
    rmSync(join(project, 'test_plain.py'))

    const guide = blocksOf(readFileSync(join(ROOT, 'examples/testing-your-service.md'), 'utf8'))
    for (const { text } of guide.filter(({ language }) => language === 'python'))
      for (const file of text.split(/^(?=# \w+\.py$)/m)) writeFileSync(join(project, /\w+\.py/.exec(file)![0]), file)
    t.match(await run(t, [...pytest, 'test_reports.py'], project, withPytest), /^2 passed/m)
    t.match(await run(t, ['uv', 'run', 'python', '-m', 'unittest', 'test_jobs'], project, env), /^Ran 1 test/m)
  },
)

/** Runs the Python client's tests, ruff and mypy, and installs the package from a wheel and from a Git URL. */

import { execFile, spawnSync } from 'node:child_process'
import { cpSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t, { type Test } from '#tap'
import { scratch } from '../support/process.js'

const ROOT = fileURLToPath(new URL('../../../', import.meta.url))
const PROJECT = join(ROOT, 'python')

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

const noPython = missing('Python 3.10', 'python3', '-c', 'import sys; assert sys.version_info >= (3, 10)')
const noSetuptools = missing(
  'pip and setuptools 77',
  'python3',
  '-c',
  'import setuptools, pip; assert int(setuptools.__version__.split(".")[0]) >= 77',
)

let skip = noPython
await t.test('the unit tests pass against real members', { skip }, async (t) => {
  const env = { PYTHONPATH: join(PROJECT, 'src') }
  const output = await run(t, ['python3', '-m', 'unittest', 'discover', '-s', 'tests'], PROJECT, env)
  t.match(output, /^Ran [1-9]\d+ tests/m)
  const skip =
    output.includes('skipped=') && 'some need Linux, openssl or the Python tools: run scripts/install-test-tools.sh'
  await t.test('none was skipped', { skip }, async (t) => t.match(output, /^OK$/m))
})

skip = missing('ruff', 'ruff', '--version')
await t.test('ruff', { skip }, async (t) => {
  const files = ['--no-cache', '--config', 'pyproject.toml', '.', join(ROOT, 'test', 'python')]
  await run(t, ['ruff', 'check', ...files])
  await run(t, ['ruff', 'format', '--check', ...files])
})

skip = missing('mypy', 'mypy', '--version')
await t.test('mypy', { skip }, async (t) => {
  await run(t, ['mypy', '--strict'])
})

skip = noPython || noSetuptools
await t.test('pip installs a wheel and a Git URL, offline', { skip }, async (t) => {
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

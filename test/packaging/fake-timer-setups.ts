/** Projects that use the test cluster under each test framework's fake timers, in each way of installing them. */

export interface FakeTimerSetup {
  readonly title: string
  readonly runner: 'jest' | 'vitest' | 'node'
  readonly args: readonly string[]
  /** Flags of Node.js. */
  readonly flags?: readonly string[]
  readonly files: Readonly<Record<string, string>>
}

/** What each runner prints when its one test has passed. */
export const PASSED = { jest: /"numPassedTests":1/, vitest: /"numPassedTests":1/, node: /^# pass 1$/m }

const REQUIRE = "const { createTestCluster } = require('@leasehold/client/testing')"
const IMPORT = "const { createTestCluster } = await import('@leasehold/client/testing')"

/** The work's 12 s pass only if the fake timers are installed and keep pace. */
const testWith = (advanceTimers: string): string => `
  test('fake timers', async () => {
    const check = (actual, expected) => {
      if (actual !== expected) throw new Error(actual + ' is not ' + expected)
    }
    const plain = await createTestCluster()
    const machine = plain.machine()
    await plain.client({ machine }).acquire('leader', { ttl: '10s' })
    machine.stall(15_000)
    check((await plain.until(plain.client().acquire('leader', { wait: '1m' }))).token, 2)
    await plain.close()

    const cluster = await createTestCluster({ advanceTimers: ${advanceTimers} })
    const client = cluster.client()
    const work = client.withLease('jobs', { ttl: '10s', renewFor: '1m' }, async (lease) => {
      await new Promise((resolve) => setTimeout(resolve, 12_000))
      return lease.remainingMs() > 0
    })
    check(await cluster.until(work, 13_000), true)
    await cluster.close()
    check(await client.acquire('jobs').catch((error) => error.code), 'CLOSED')
  }, 60_000)`

function jest(title: string, name: string, head: string, config: object = {}): FakeTimerSetup {
  const files = {
    'jest.config.json': JSON.stringify({ ...config, transform: {}, testMatch: [`**/${name}`] }),
    [name]: head + testWith('jest.advanceTimersByTime'),
  }
  const flags = name.endsWith('.mjs') ? ['--experimental-vm-modules'] : []
  return { title: `Jest: ${title}`, runner: 'jest', args: ['--json'], flags, files }
}

function vitest(title: string, head: string, config: object = {}): FakeTimerSetup {
  const files = {
    'vitest.config.mjs': `export default ${JSON.stringify({ test: { globals: true, ...config } })}`,
    'setup.mjs': 'vi.useFakeTimers()',
    'a.test.mjs': head + testWith('vi.advanceTimersByTime'),
  }
  return { title: `Vitest: ${title}`, runner: 'vitest', args: ['run', '--reporter=json'], files }
}

function node(title: string, name: string, text: string): FakeTimerSetup {
  return { title, runner: 'node', args: ['--test-reporter=tap', name], files: { [name]: text } }
}

/** `sinon` is the folder of the package `@sinonjs/fake-timers`. */
export function fakeTimerSetups(sinon: string): FakeTimerSetup[] {
  const toFake = ['setTimeout', 'setImmediate', 'nextTick', 'queueMicrotask', 'Date', 'performance', 'hrtime']
  const jestImport = "import { jest } from '@jest/globals'"
  const mock = "import { mock, test } from 'node:test'"
  const tick = testWith('(ms) => mock.timers.tick(ms)')
  // Sinon fakes `process.nextTick` for the whole process, which would stop a test runner in it.
  const install = `const clock = require(${JSON.stringify(sinon)}).install()
    const test = (_, run) => run().then(() => (clock.uninstall(), console.log('# pass 1')))`
  const createRequire = "const require = (await import('node:module')).createRequire(import.meta.url)"
  return [
    jest('after the import', 'a.test.js', `${REQUIRE}\njest.useFakeTimers()`),
    jest('before the import', 'a.test.js', `jest.useFakeTimers()\n${REQUIRE}`),
    jest('enableGlobally', 'a.test.js', REQUIRE, { fakeTimers: { enableGlobally: true } }),
    jest('legacy timers', 'a.test.js', REQUIRE, { fakeTimers: { enableGlobally: true, legacyFakeTimers: true } }),
    jest('ES modules', 'a.test.mjs', `${jestImport}\n${IMPORT}`, { fakeTimers: { enableGlobally: true } }),
    vitest('after the import', `${IMPORT}\nvi.useFakeTimers()`),
    vitest('in a setup file', IMPORT, { setupFiles: ['setup.mjs'] }),
    vitest('nextTick and queueMicrotask', `vi.useFakeTimers()\n${IMPORT}`, { pool: 'threads', fakeTimers: { toFake } }),
    node('node:test: after the import', 'a.mjs', `${mock}\n${IMPORT}\nmock.timers.enable()${tick}`),
    node('node:test: before the import', 'a.mjs', `${mock}\nmock.timers.enable()\n${IMPORT}${tick}`),
    node('Sinon: CommonJS', 'a.cjs', `${install}\n${REQUIRE}${testWith('clock.tick')}`),
    node('Sinon: ES modules', 'a.mjs', `${createRequire}\n${install}\n${IMPORT}${testWith('clock.tick')}`),
  ]
}

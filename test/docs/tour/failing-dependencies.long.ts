/** Runs the guides' own code while the workers, APIs and work that it depends on fail. */
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import t, { type Test } from '#tap'
import { inProcess, scratch } from '../../support/process.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'
import { ROOT, stepsOfPage } from './pages.js'
import { edited, startProgram } from './programs.js'

const cluster = new ProcessCluster(t)
const url = cluster.url(await cluster.serve('n1'))
const cli = (...args: string[]) => inProcess(args, { LEASEHOLD_URL: url })
const leases = async (prefix: string) =>
  ((await (await fetch(`${url}/v1/leases?prefix=${prefix}`)).json()) as { leases: unknown[] }).leases

/** Responds with the status in the path, and an unusable Retry-After. */
const api = createServer(({ url, socket }, response) => {
  if (url === '/reset') socket.destroy()
  else if (url !== '/hang') response.writeHead(Number(url!.slice(1)), { 'retry-after': 'soon' }).end('{}')
})
await once(api.listen(0, '127.0.0.1'), 'listening')
t.teardown(() => api.close().closeAllConnections())

const API_FAULTS = { 503: /Error: .* with 503/, 429: /Error: .* with 429/, reset: /fetch failed/, hang: /TimeoutError/ }
const fetchOf = (fault: string) =>
  `fetch('http://127.0.0.1:${(api.address() as AddressInfo).port}/${fault}', { signal })`

function exampleOf(guide: string, file: string, edits: Record<string, string>): string {
  const { text } = stepsOfPage(guide).find((step) => step.kind === 'file' && step.name === file)!
  return edited(text.replace('http://127.0.0.1:7420', url), edits)
}

async function run(t: Test, ...example: Parameters<typeof exampleOf>) {
  const { child, output } = startProgram(t, 'js', exampleOf(...example), {})
  const [code] = await once(child, 'close')
  return { code, output: output() }
}

t.test('the example router retries what a broken worker fails, and passes on other statuses', async (t) => {
  const file = join(scratch(t), 'router.mjs')
  const source = edited(readFileSync(join(ROOT, 'examples/router.mjs'), 'utf8'), {
    "'leasehold'": `'${import.meta.resolve('@leasehold/client')}'`,
    ", 'w3', 'w4', 'w5', 'w6'": '',
    "'3s'": "'1h'",
    '[id, previousPort]': '[id, previousPort], { execArgv: [] }',
    "client.close({ drain: '25s' })": 'process.exit()',
    'response.end(': "response.writeHead(id === 'w1' ? Number(request.url.slice(1)) : 404).end(",
  })
  writeFileSync(file, source)
  const { output } = startProgram(t, 'js', `import '${pathToFileURL(file)}'`, { LEASEHOLD_URL: url, PORT: '0' })
  const [router] = await waitFor('the router listens', () => /http:[^,]+(?=, PID)/.exec(output()))
  // A tenant's requests start at each of its two workers in turn.
  for (const status of [429, 429, 500, 500, 503, 503]) {
    const response = await fetch(`${router}/${status}`)
    t.same([response.status, await response.text()], [404, 'w2\n'])
  }
})

for (const [fault, error] of Object.entries(API_FAULTS)) {
  t.test(`a model call that fails (${fault}) costs nothing`, async (t) => {
    await cli('quota', 'set', 'llm/tokens', '--per-key', '--allowance', '10000/month')
    await cli('quota', 'reset', 'llm/tokens', 'acme')
    const edits = {
      'createClient()': `createClient({ endpoints: ['${url}'] })`,
      'Response.json({ tokens: 1_200 })': fetchOf(fault),
      ...(fault === 'hang' && { '120_000': '50' }),
    }
    t.match(await run(t, 'examples/metering-llm-tokens.md', 'meter.mjs', edits), { code: 1, output: error })
    t.match(await cli('quota', 'take', 'llm/tokens', '--key', 'acme', '--cost', '10000'), { code: 0 })
  })

  t.test(`a partner call that fails (${fault}) ends with an error`, async (t) => {
    await cli('quota', 'set', 'partner/calls', '--rate', '15/s')
    const result = await run(t, 'examples/sharing-an-upstream-limit.md', 'worker.mjs', {
      'createClient()': `createClient({ endpoints: ['${url}'] })`,
      'process.argv[2]': `'http://127.0.0.1:${(api.address() as AddressInfo).port}/${fault}'`,
      'attempt <= 5': 'attempt <= 2',
      'quota.pause(': "((ms) => (console.log('pause', ms), quota.pause(ms)))(",
      ...(fault === 'hang' && { '30_000': '50' }),
    })
    t.match(result, { code: 1, output: error })
    t.same(result.output.match(/(?<=^pause )\d+/gm), fault === '429' ? ['1000', '1000'] : null)
  })
}

for (const [guide, file, lease, others] of [
  ['examples/semaphores.md', 'migrate.mjs', 'db', 2],
  ['examples/read-write-lock.md', 'catalog.mjs', 'catalog', 3],
] as const)
  t.test(`${guide}: a job that throws does not interrupt the others`, async (t) => {
    const { code, output } = await run(t, guide, file, {
      'const leasehold': 'let started = 0\nconst leasehold',
      'createClient()': `createClient({ endpoints: ['${url}'] })`,
      'sleep(500, null, { signal })': `(started++ ? sleep(100).then(() => console.log('done')) : ${fetchOf('reset')})`,
    })
    t.same([code, output.match(/^done$/gm)?.length, await leases(lease)], [1, others, []])
  })

t.test('a script whose work fails stops, releases its lock, and keeps the exit code', async (t) => {
  const script = exampleOf('examples/lock-over-http.md', 'export.sh', {
    'timeout 20 echo': "sh -c 'echo work; exit 3'",
  })
  const { status, stdout } = spawnSync('sh', ['-c', script], { encoding: 'utf8' })
  t.same([status, stdout, await leases('billing')], [3, 'work\n', []])
})

t.test('the observer of an election survives an outage', async (t) => {
  await cluster.kill('n1')
  const source = exampleOf('examples/leader-election.md', 'observer.mjs', {
    'createClient()': `createClient({ endpoints: ['${url}'], timeout: '1s' })`,
  })
  const { output } = startProgram(t, 'js', source, {})
  await waitFor("the client's timeout has passed", () => output().includes('No member could be reached in time'))
  await cluster.serve('n1')
  t.match(await cli('lease', 'acquire', 'jobs/leader', '--ttl', '1h', '--meta', 'a:80'), { code: 0 })
  await waitFor('it finds the leader', () => output().includes('leader at a:80'))
  t.match(await cli('lease', 'revoke', 'jobs/leader'), { code: 0 })
  t.match(await cli('lease', 'acquire', 'jobs/leader', '--ttl', '1h', '--meta', 'b:80'), { code: 0 })
  await waitFor('it finds the successor', () => output().includes('leader at b:80'))
})

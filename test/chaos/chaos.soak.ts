/** Runs `npm run chaos` on each engine for a few minutes, with every fault that this machine supports. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { etcdMissing } from '#bench/system/etcd-cluster.js'
import t, { type Test } from '#tap'
import { SEED } from '../support/seed.js'

/** Each selected scenario runs once, however short the time is. */
const ONE_ROUND = ['--minutes', '0.01']
const skip = etcdMissing()

async function assertChaosPasses(t: Test, flags: readonly string[]): Promise<void> {
  t.setTimeout(900_000)
  const run = fileURLToPath(new URL('./run.js', import.meta.url))
  const args = ['--enable-source-maps', run, ...flags, '--seed', String(SEED)]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  t.teardown(() => child.kill('SIGTERM'))
  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (text: string) => {
      output += text
    })
  }
  const [code] = await once(child, 'close')
  for (const line of output.trimEnd().split('\n')) t.comment(line)
  for (const [, name = '', skip = ''] of output.matchAll(/^SKIPPED (.*?): (.*)/gm)) t.pass(name, { skip })
  // A failed scenario's line, and its first violations.
  for (const failure of output.match(/^FAILED.*(?:\n {8}.*){0,3}/gm) ?? []) t.fail(failure.replace(/\s+/g, ' '))
  t.equal(code, 0, 'exits with 0')
  t.ok(/^[1-9]\d* requests, \d+ outcomes unknown, 0 violations$/m.test(output), 'requests were checked')
  const allowances = /^allowances: .*/m.exec(output)?.[0].replace(/\d+ unknown/, '') ?? '0'
  t.notMatch(allowances, /\b0\b/, 'allowances admitted and denied takes, and their windows turned')
}

t.test('chaos on Raft: no acknowledged write is lost, and every history is linearizable', (t) =>
  assertChaosPasses(t, [...ONE_ROUND, '--trouble', '2']),
)

t.test('chaos on etcd: the same holds while members and etcd nodes fail', { skip }, (t) =>
  assertChaosPasses(t, [...ONE_ROUND, '--engine', 'etcd', '--only', 'mixed faults']),
)

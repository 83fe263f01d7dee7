/** Runs `npm run chaos` for a few minutes, with every fault that this machine supports. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import t from 'tap'
import { SEED } from '../support/seed.js'
import { WITHOUT_RUNNER } from '../support/without-runner.js'

const MINUTES = 6
t.setTimeout(1_200_000)

t.test('chaos: no acknowledged write is lost, and every history is linearizable', async (t) => {
  const run = fileURLToPath(new URL('./run.js', import.meta.url))
  const [command, ...prefixArgs] = WITHOUT_RUNNER
  const flags = ['--minutes', String(MINUTES), '--seed', String(SEED)]
  const child = spawn(command, [...prefixArgs, process.execPath, '--enable-source-maps', run, ...flags], {
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  t.teardown(() => child.kill('SIGTERM'))
  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (text: string) => {
      output += text
    })
  }
  const [code] = await once(child, 'close')
  for (const line of output.trimEnd().split('\n')) t.comment(line)
  t.equal(code, 0, code === 0 ? 'exits with 0' : output)
  t.match(output, /^[1-9]\d* requests, \d+ outcomes unknown, 0 violations$/m)
  t.match(output, /^[1-9]\d* passed, 0 failed$/m)
})

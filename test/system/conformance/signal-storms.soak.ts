/** A timer's signal handler raises hundreds of times a second in a Python client, which must still work afterwards. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import t from '#tap'
import { defaultPython, pinnedPython } from '../../python/python.js'
import { scratch, serving } from '../../support/process.js'

const SCRIPT = fileURLToPath(new URL('../../../../test/system/conformance/signal_storms.py', import.meta.url))
const SECONDS_PER_FEATURE = 4
const PYTHONS = {
  'the oldest Python': defaultPython(),
  'Python 3.13': pinnedPython('3.13'),
  'the newest Python': pinnedPython('frameworks'),
}

for (const [name, { program, skip, env }] of Object.entries(PYTHONS))
  for (const mode of ['threads', 'asyncio', 'gevent'])
    await t.test(`${mode} on ${name}`, { skip }, async (t) => {
      const { url } = await serving(t, join(scratch(t), 'data'))
      const args = ['-B', SCRIPT, url, mode, String(SECONDS_PER_FEATURE)]
      const { stdout } = await promisify(execFile)(program, args, { env, timeout: 180_000, killSignal: 'SIGKILL' })
      const { interruptions, ...outcome } = JSON.parse(stdout) as { interruptions: Record<string, number> }
      const holder = mode === 'gevent' ? {} : { holder: 'ok' }
      t.same(outcome, { locked: 0, errors: [], calls: 'ok', renewals: 'ok', ...holder })
      for (const [feature, count] of Object.entries(interruptions))
        t.ok(count >= 20, `${count} interruptions of ${feature}`)
    })

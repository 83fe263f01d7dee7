/** Python holders in real time: blocking steps through a rolling restart, and every order of stopping. */
import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import t from '#tap'
import { pythonMissing } from './python.js'

const TTL_SECONDS = 10
const pathOf = (relative: string): string => fileURLToPath(new URL(`../../../python/${relative}`, import.meta.url))

function python(args: readonly string[], extra: NodeJS.ProcessEnv = {}): Promise<{ stdout: string; stderr: string }> {
  const env = { ...process.env, NODE_OPTIONS: '', PYTHONPATH: pathOf('src'), ...extra }
  return promisify(execFile)('python3', ['-B', ...args], { cwd: pathOf('tests'), env })
}

const skip = pythonMissing()

await t.test('holders with steps of a twentieth of the TTL survive a rolling restart with TLS', { skip }, async (t) => {
  const { stdout } = await python(['programs/busy_holders.py', String(TTL_SECONDS)])
  const outcomes = JSON.parse(stdout) as Record<string, string>
  t.equal(Object.keys(outcomes).length, 6)
  for (const [holder, outcome] of Object.entries(outcomes)) t.equal(outcome, 'kept', holder)
})

await t.test('every pair of stops, at every turn of the event loop', { skip }, async (t) => {
  const { stderr } = await python(['-m', 'unittest', 'test_stopping'], { ALL_ORDERS: '1' })
  t.match(stderr, /^OK$/m)
})

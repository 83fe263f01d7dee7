/** Results and errors are pickled into caches and task queues, so they cross releases in both directions. */
import { execFile, execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from '#tap'
import { scratch } from '../support/process.js'
import { releasedFile, releasesSince } from '../system/released/releases.js'
import { pythonMissing } from './python.js'

const ROOT = join(import.meta.dirname, '../../..')
const skip = pythonMissing()

/** Runs pickles.py with the client under `root`, and returns the names that this client lacks. */
async function pickles(root: string, action: 'write' | 'read', file: string): Promise<string> {
  const env = { ...process.env, PYTHONPATH: join(root, 'python/src'), PYTHONOPTIMIZE: '' }
  const args = ['-B', join(ROOT, 'test/python/pickles.py'), action, file]
  return (await promisify(execFile)('python3', args, { env })).stdout
}

t.test('pickles', { skip }, async (t) => {
  const current = join(scratch(t), 'current.pickle')
  await pickles(ROOT, 'write', current)
  for (const { version, format } of releasesSince('0.3.0')) {
    const root = scratch(t)
    const released = join(root, 'released.pickle')
    execFileSync('tar', ['-xzf', releasedFile(format, 'python.tar.gz'), '-C', root])
    await pickles(root, 'write', released)
    t.equal(await pickles(ROOT, 'read', released), '', `this version loads all those of ${version}`)
    t.notMatch(
      await pickles(root, 'read', current),
      /^Admission$/m,
      `${version} loads those of the classes that it has`,
    )
  }
})

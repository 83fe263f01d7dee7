/** The specification's description of the hashed bytes is enough to verify a history in another language. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import t from '#tap'
import { programsMissing } from '../deploy/programs.js'
import { applyCluster } from '../server/cli/support/apply-cluster.js'
import { generateHistory, jsonLines } from '../server/cli/support/history.js'
import { ROOT } from './tour/pages.js'

const verifyInPython = (path: string): string =>
  execFileSync('python3', ['-I', 'test/python/hash_chain.py', join(ROOT, 'protocol/spec/http.md'), path], {
    cwd: ROOT,
    encoding: 'utf8',
  }).trim()

const skip = programsMissing('python3')

t.test('Python verifies a history from the specification alone', { skip }, async (t) => {
  const { ok, file, enableAuthentication } = await applyCluster(t)
  await ok(`lease acquire ${'n'.repeat(200)} --holder alice --ttl 1h`)
  await ok(`lease revoke ${'n'.repeat(200)}`)
  await ok('quota set api --per-key --allowance 5/month')
  await ok('quota grant api 日本😀 5 --per month')
  await enableAuthentication()
  const exported = await ok('history --all --json')
  const { lastSeq, lastHash } = JSON.parse(await ok('history --verify --json'))
  t.equal(verifyInPython(file(exported)), `verified ${lastSeq}:${lastHash}`)
  t.equal(verifyInPython(file(exported.replace('alice', 'carol'))), 'broken at 1')

  // Both sides of every boundary between two forms.
  const numbers = [0, 127, 128, 255, 256, 65_535, 65_536, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER]
  const texts = ['', ...[31, 32, 255, 256].map((length) => 'x'.repeat(length)), 'é'.repeat(16), '😀'.repeat(64)]
  const events = [
    ...generateHistory(10, (seq) => ({ renewals: numbers[seq - 1]!, principal: texts[seq % texts.length]! })),
  ]
  t.equal(verifyInPython(file(jsonLines(events))), `verified 10:${events[9]!.hash}`)
})

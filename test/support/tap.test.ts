/** The assertions of `#tap` are strict in a file that Node runs directly. */
import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import t from '#tap'

t.test('loose comparisons fail, with a diff and at the line of the assertion', async (t) => {
  const child = fileURLToPath(new URL('tap.child.js', import.meta.url))
  const { stdout } = spawnSync(process.execPath, ['--enable-source-maps', child], { encoding: 'utf8', env: {} })
  t.same(stdout.match(/^(not )?ok \d/gm), ['not ok 1', 'ok 2', 'not ok 3'])
  const rejected = stdout.slice(stdout.indexOf('# Subtest: rejected'))
  t.notMatch(rejected, /^ +ok /m)
  t.equal(rejected.match(/^ {4}not ok /gm)?.length, 24)
  t.match(rejected, /- +"id": "n1",\n +\+ +"id": "n10",\n +\}/)
  t.same(new Set(stdout.match(/(?<=at:\n +fileName: ).*/g)), new Set(['test/support/tap.child.ts']))
})

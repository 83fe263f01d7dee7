/** Runs one scenario end to end. Those that need an idle machine are in smoke.soak.ts. */
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { runIsolated } from '#bench/system/isolate.js'
import t from '#tap'
import { assertHasTargets, runTiny, TINY } from './tiny.js'

t.test('a scenario runs in its own process and leaves no files behind', async (t) =>
  assertHasTargets(t, await runTiny(t, 'check')),
)

t.test('a child that exits without a report fails with its stderr', async (t) => {
  const nowhere = join(tmpdir(), 'leasehold-bench-test-nowhere', 'at-all')
  const writes = t.capture(process.stderr, 'write', () => true)
  await t.rejects(runIsolated({ scenario: 'check', options: TINY, parent: nowhere }), {
    message: /^scenario check exited with 1: [\s\S]*ENOENT/,
  })
  t.match(writes.args().join(''), /ENOENT/, 'the stderr is also forwarded')
})

/** One scenario, end to end. The others, which need a machine to themselves: smoke.long.ts. */
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { inOwnProcess } from '#bench/system/isolate.js'
import { WITHOUT_RUNNER } from '../support/without-runner.js'
import { judged, runTiny, TINY } from './tiny.js'

t.test('a scenario runs in a process of its own, and leaves nothing behind', async (t) =>
  judged(t, await runTiny(t, 'check')),
)

t.test('a process that ends without a report says so, and why', async (t) => {
  const nowhere = join(tmpdir(), 'leasehold-bench-test-nowhere', 'at-all')
  await t.rejects(inOwnProcess({ scenario: 'check', options: TINY, parent: nowhere }, WITHOUT_RUNNER), {
    message: /^the process of check ended with 1: [\s\S]*ENOENT/,
  })
})

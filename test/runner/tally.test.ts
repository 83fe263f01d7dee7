import t from 'tap'
import { formatSummary, parseTap, seedOfCommit, sumTallies } from './tally.js'

const RUN = `TAP version 14
# Subtest: test/dist/a.test.js
    # Subtest: one
        ok 1 - within
        not ok 2 - should be equal
          ---
          compare: ===
          diff: |
            -1
            +2
          at:
            fileName: test/a.test.ts
          ...
        1..2
    not ok 1 - one # time=3.4ms
      ---
      at:
        fileName: test/a.test.ts
      ...
    ok 2 - two # time=1ms
    ok 3 - three # SKIP no strace here
    1..3
not ok 1 - test/dist/a.test.js # time=9ms
  ---
  exitCode: 1
  ...
# Subtest: test/dist/b.test.js
    ok 1 - four # time=1ms {
        ok 1 - within
    }
    1..1
not ok 2 - test/dist/b.test.js # time=9ms
ok 3 - test/dist/c.test.js # time=9ms`.split('\n')

t.test('tests are counted, and a file that fails without a failed test counts as one failure', async (t) => {
  const tally = parseTap(RUN)
  t.match(tally, { passed: 2, failed: 2, skipped: 1 })
  t.same([...tally.failedFiles.keys()], ['test/dist/a.test.js', 'test/dist/b.test.js'])
  t.match(sumTallies([tally, tally]), { passed: 4, failed: 4, skipped: 2 })
})

t.test('the summary gives each failure, its reason, how to reproduce it, and the totals', async (t) => {
  const again = (file: string) => `npx tap ${file}`
  t.same(formatSummary('tests', parseTap(RUN), again), [
    'failed: test/dist/a.test.js',
    '  one',
    '    should be equal',
    '    diff: |',
    '    -1',
    '    +2',
    '  again: npx tap test/dist/a.test.js',
    'failed: test/dist/b.test.js',
    '  again: npx tap test/dist/b.test.js',
    'tests: 2 passed, 2 failed, 1 skipped',
  ])
  t.same(formatSummary('tests', parseTap([]), again), ['tests: 0 passed, 0 failed'])
})

t.test('the seed follows from the commit hash, and is 1 outside a repository', async (t) => {
  t.equal(seedOfCommit('32c0ba7f00'), seedOfCommit('32c0ba7f00'))
  t.not(seedOfCommit('32c0ba7f00'), seedOfCommit('f495f07000'))
  t.equal(seedOfCommit(''), 1)
})

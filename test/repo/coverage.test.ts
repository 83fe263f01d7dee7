import t from '#tap'
import { sourcesOf, uncovered } from './coverage.js'

const row = (covered: number, total: number) => ({ branches: { covered, total, pct: (100 * covered) / total } })

t.test('an untaken branch and a file that no test loaded are both reported', async (t) => {
  const summary = { 'protocol/a.ts': row(4, 4), 'protocol/b.ts': row(3, 4) }
  t.same(uncovered(summary, ['protocol/a.ts']), [])
  t.same(uncovered(summary, ['protocol/a.ts', 'protocol/b.ts', 'protocol/c.ts']), [
    'protocol/b.ts: 3 of 4 branches (75%)',
    'protocol/c.ts: no test loads it',
  ])
  t.same(uncovered(summary, []), ['there is nothing to cover'], 'a missing module does not pass')
})

t.test("a module's sources are found, and its build output is not", async (t) => {
  const files = sourcesOf('protocol')
  t.ok(files.includes('protocol/codec/scan.ts'))
  t.notOk(files.some((file) => file.includes('dist/') || file.endsWith('.d.ts')))
})

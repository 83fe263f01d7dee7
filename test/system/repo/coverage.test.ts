import t from '#tap'
import { describeTotals, sourcesOf, uncovered } from './coverage.js'

const ofFour = (covered: number) => ({ covered, total: 4 })
const row = (branches: number, functions: number) => ({
  lines: ofFour(4),
  branches: ofFour(branches),
  functions: ofFour(functions),
})

t.test('an untaken branch and a file that no test loaded are both reported', async (t) => {
  const summary = { 'protocol/a.ts': row(4, 4), 'protocol/b.ts': row(3, 4) }
  t.same(uncovered(summary, ['protocol/a.ts']), [])
  t.same(uncovered(summary, ['protocol/a.ts', 'protocol/b.ts', 'protocol/c.ts']), [
    'protocol/b.ts: 3 of 4 branches',
    'protocol/c.ts: no test loads it',
  ])
  t.same(uncovered(summary, []), ['there is nothing to cover'], 'a missing module does not pass')
})

t.test('a function that no test calls is reported, although it adds no branches', async (t) => {
  t.same(uncovered({ 'a.ts': row(4, 3) }, ['a.ts']), ['a.ts: 3 of 4 functions'])
})

t.test('totals add up the given files, and count those that no test loaded', async (t) => {
  const summary = { 'a.ts': row(4, 3), 'b.ts': row(2, 4), 'other.ts': row(0, 0) }
  t.equal(
    describeTotals(summary, ['a.ts', 'b.ts', 'c.ts']),
    '100% of lines, 75% of branches, 87.5% of functions; 2 of 3 files loaded',
  )
})

t.test("a module's sources are found, and its build output is not", async (t) => {
  const files = sourcesOf('protocol')
  t.ok(files.includes('protocol/codec/scan.ts'))
  t.notOk(files.some((file) => file.includes('dist/') || file.endsWith('.d.ts')))
})

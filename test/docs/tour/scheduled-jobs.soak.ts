/** Runs the programs of the guide for schedules every second, one after the other. */
import { DatabaseSync } from 'node:sqlite'
import t from '#tap'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'
import { type Program, sourceOf, startProgram } from './programs.js'

const spansOf = (program: Program): number[][] =>
  [...program.output().matchAll(/^report from (\S+) to (\S+),/gm)].map((match) => match.slice(1).map(Date.parse))

t.test('Python continues where Node.js stopped, and SIGTERM ends each cleanly', async (t) => {
  const cluster = new ProcessCluster(t)
  const env = { LEASEHOLD_URL: cluster.url(await cluster.serve('n1')) }
  const spans: number[][] = []
  for (const language of ['js', 'python'] as const) {
    const source = sourceOf('docs/use/schedules.md', language, { '0 * * * *': '* * * * * *' })
    const program = startProgram(t, language, source, env)
    await waitFor('two runs', () => spansOf(program).length >= 2)
    program.child.kill('SIGTERM')
    await waitFor('it exits with 0', () => program.child.exitCode === 0 && program.child.stdout!.closed)
    spans.push(...spansOf(program))
  }
  t.same(
    spans.slice(1).map(([fromMs]) => fromMs),
    spans.slice(0, -1).map(([, toMs]) => toMs),
  )
})

t.test("the guide's upsert replaces the row of a repeated span, and rejects a stale run", async (t) => {
  using db = new DatabaseSync(':memory:')
  db.exec('CREATE TABLE reports (previous_at PRIMARY KEY, scheduled_at, total, fencing_token)')
  const upsert = db.prepare(sourceOf('docs/use/schedules.md', 'sql'))
  const write = (scheduledAt: number, token: number) => upsert.run({ $1: 0, $2: scheduledAt, $3: 5, $4: token }).changes
  t.same([write(1, 7), write(2, 8), write(1, 7)], [1, 1, 0])
  t.match(db.prepare('SELECT scheduled_at FROM reports').all(), [{ scheduled_at: 2 }])
})

/** Runs the cron guide's Croner and APScheduler programs, scheduled every second, beside `leasehold run`. */
import t from '#tap'
import { startLeasehold } from '../../support/process.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'
import { type Language, modulesMissing, type Program, sourceOf, startProgram } from './programs.js'

const EVERY_SECOND = { js: { '0 3 * * *': '* * * * * *' }, python: { 'hour=3': 'second="*"' } }
const RUN = ['run', 'nightly/report', '--at-least', '10m', '--skip-held', '--', 'echo', 'ran']

const countOf = (program: Program, text: string): number => program.output().split(text).length - 1

async function waitForSkip(program: Program): Promise<void> {
  const before = countOf(program, 'skipped\n')
  await waitFor('the program skips a run', () => countOf(program, 'skipped\n') > before)
}

const skip = modulesMissing('apscheduler')

t.jobs = 2
for (const [first, second] of [
  ['js', 'python'],
  ['python', 'js'],
] as const) {
  t.test(`${first} shares a job with ${second} and the CLI`, { skip }, async (t) => {
    const cluster = new ProcessCluster(t)
    const env = { LEASEHOLD_URL: cluster.url(await cluster.serve('n1')) }
    const start = (language: Language): Program =>
      startProgram(t, language, sourceOf('examples/cron-once.md', language, EVERY_SECOND[language]), env)
    const cli = (...args: string[]) => startLeasehold(args, env).done

    t.match(await cli(...RUN), { code: 0, out: 'ran\n' })
    const runner = start(first)
    await waitForSkip(runner)
    t.equal(countOf(runner, 'writing'), 0, 'the CLI excludes the scheduler')

    t.match(await cli('lease', 'revoke', 'nightly/report'), { code: 0 })
    await waitFor('the revocation allows a rerun', () => countOf(runner, 'writing the report with token'))
    await waitForSkip(runner)
    runner.child.kill('SIGTERM')
    await waitFor('SIGTERM ends the scheduler cleanly', () => runner.child.exitCode === 0)
    const other = start(second)
    t.match(await cli(...RUN), { code: 0, out: '' }, 'the scheduler excludes the CLI')
    await waitForSkip(other)

    await cluster.kill('n1')
    await waitFor('the scheduler logs the outage', () => /still trying/.test(other.output()))
    await cluster.serve('n1')
    await waitForSkip(other)
    t.same([countOf(runner, 'writing'), countOf(other, 'writing')], [1, 0], 'the job ran once')
  })
}

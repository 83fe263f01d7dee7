/** The Jobs view, and outcomes in the overview, on a lease's page and in the history. */
import { workersNameOf } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import type { Locator, Page } from 'playwright-core'
import { containing, type Test } from '#tap'
import { leasehold } from '../../support/process.js'
import { waitFor } from '../../support/until.js'
import { painted } from '../browser.js'
import { checkFit } from '../fit.js'
import { type ConsoleFixture, confirmAction, DESKTOP, PHONE, pollNow, WRITES_AT_ONCE } from '../fixture.js'
import { saveScreenshots } from '../screenshots.js'

const HOUR_MS = 3_600_000
const HOSTILE = '<img src=x onerror=alert(1)><script>alert(2)</script>\n\u202eשלום'
const ESCAPED = HOSTILE.replace('\n', '\\u000a').replace('\u202e', '\\u202e')
const SUCCESS = { runs: 1 }
const failure = (error: string, failures = 1, more: object = {}) => ({ runs: failures, failures, error, ...more })

const at = (name: string): string => `leases/${encodeURIComponent(name)}`
const detail = (name: string, section = 'jobs'): string => `#/${section}?name=${encodeURIComponent(name)}`
const card = (page: Page, name: string): Locator => page.getByRole('region', { name, exact: true })
const stat = (page: Page, label: string): Locator =>
  page.locator('.stat', { has: page.getByText(label, { exact: true }) })
const texts = (page: Page, selector: string): Promise<string[]> => page.locator(selector).allTextContents()
const names = (page: Page): Promise<string[]> => texts(page, '.job-list td[data-label="Name"] a')
const partitions = (page: Page): Promise<string[]> => texts(page, 'td[data-label="Partition"]')

/** Reports outcomes over HTTP. When the scenario ends, it removes its leases and records, which the overview would show. */
class Work {
  readonly #fixture: ConsoleFixture
  readonly #names = new Set<string>()

  constructor(t: Test, fixture: ConsoleFixture) {
    this.#fixture = fixture
    t.teardown(async () => {
      for (const name of this.#names) {
        await fixture.http('DELETE', at(name))
        await fixture.api('DELETE', `jobs/${encodeURIComponent(name)}`)
      }
    })
  }

  async start(name: string, record: string, more: object = {}): Promise<number> {
    this.#names.add(name)
    const body = { holder: 'host-1', ttlMs: HOUR_MS, record, ...more }
    return (await this.#fixture.api<{ token: number }>('PUT', at(name), body)).token
  }

  async send(name: string, operation: 'renew' | 'release' | 'hang', token: number, more: object = {}): Promise<void> {
    await this.#fixture.api('POST', `${at(name)}/${operation}`, { token, ...more })
  }

  async runJob(name: string, report: object, more: object = {}): Promise<void> {
    await this.send(name, 'release', await this.start(name, 'job', more), report)
  }

  /** Returns the exit code of `leasehold run`. */
  async runCommand(name: string, command: string): Promise<number | null> {
    this.#names.add(name)
    const env = { LEASEHOLD_URL: this.#fixture.url, LEASEHOLD_CREDENTIAL: this.#fixture.adminKey }
    return (await leasehold(['run', name, '--', command], env)).code
  }

  until(name: string, condition: 'failing' | 'overdue' | 'workersFailing'): Promise<unknown> {
    const read = () => this.#fixture.api<Body<'Job'>>('GET', `jobs/${encodeURIComponent(name)}`)
    return waitFor(`${name} is ${condition}`, async () => (await read())[condition])
  }
}

export async function jobList(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  const long = `work/z${'n'.repeat(240)}`
  await work.runJob('work/a-ok', SUCCESS)
  await work.send('work/b-leader', 'release', await work.start('work/b-leader', 'leader'))
  await work.runJob('work/c-late', SUCCESS, { expectEveryMs: 1_000 })
  await work.start('work/d-crashed', 'job', { ttlMs: 1_000 })
  const hostile = failure(HOSTILE.padEnd(120, 'W'), 1, { message: HOSTILE.padEnd(250, 'W') })
  await work.runJob(long, hostile, { holder: 'h'.repeat(255) })
  await work.until('work/c-late', 'overdue')
  await work.until('work/d-crashed', 'failing')

  const page = await fixture.open('#/jobs?prefix=work/', { role: 'read-only' })
  await page.getByRole('link', { name: 'work/a-ok' }).waitFor()
  t.strictSame(await names(page), ['work/d-crashed', long, 'work/c-late', 'work/b-leader', 'work/a-ok'])
  t.strictSame(await texts(page, '.job-list .badge'), ['Failing', 'Failing', 'Overdue', 'Unowned', 'OK'])
  const [crashed, failed] = await texts(page, 'td[data-label="Last error"]')
  t.match(crashed, /^expired \(the holder crashed or stopped renewing\)/)
  t.match(crashed, / on host-1$/, 'an error names its own holder')
  t.match(failed, containing(ESCAPED), 'an error stays text')
  await fixture.audit(t, page)

  await page.getByLabel('Status').selectOption('overdue')
  await waitFor('only the overdue job is listed', async () => (await names(page)).join() === 'work/c-late')
  await work.runJob('work/c-late', SUCCESS, { expectEveryMs: HOUR_MS })
  await page.getByText('Nothing with this prefix has this status').waitFor()
  await page.getByLabel('Search by prefix').fill('work/*')
  await page.getByText('A prefix may only have').waitFor()

  await page.goto(`${fixture.url}/console/${detail(long)}`)
  await card(page, 'Last error').waitFor()
  t.equal(await page.locator('dd.job-message').textContent(), ESCAPED + 'W'.repeat(250 - HOSTILE.length))
  t.equal(await page.getByText('recordErrorMessages').count(), 0, 'a recorded message needs no hint')
  t.equal(await page.getByRole('button', { name: 'Delete records' }).count(), 0, 'a read-only role cannot delete')
  await page.getByText('To delete the records, you need lease:operate.').waitFor()
  await fixture.audit(t, page)
  await page.goto(`${fixture.url}/console/${detail(HOSTILE)}`)
  await page.getByText('No job can have this name').waitFor()

  await work.runJob('work/e-revoked', SUCCESS)
  await work.start('work/e-revoked', 'job')
  await fixture.api('DELETE', at('work/e-revoked'))
  await page.goto(`${fixture.url}/console/${detail('work/e-revoked')}`)
  await card(page, 'Last runs').getByText('an operator revoked the lease').waitFor()
  t.strictSame(await texts(page, '.page-head .badge'), ['Job', 'Failing'], 'a revoked run has failed')

  await fixture.open('#/jobs', { role: [{ prefix: 'nothing/', verbs: ['lease:read'] }] })
  await page.getByText('No outcomes are recorded').waitFor()
  t.match(await page.locator('.empty').innerText(), /runOnce, lead, partitions or leasehold run/)
}

export async function jobFailures(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  await work.runJob('broken/a-missing', SUCCESS)
  t.equal(await work.runCommand('broken/a-missing', 'no-such-command-here'), 127)
  t.equal(await work.runCommand('broken/b-not-executable', import.meta.filename), 126)
  await work.runJob('broken/c-moved', failure('TypeError'), { holder: 'host-1' })
  await work.runJob('broken/c-moved', SUCCESS, { holder: 'host-2' })

  const page = await fixture.open('#/jobs?prefix=broken/')
  await page.getByRole('link', { name: 'broken/c-moved' }).waitFor()
  t.strictSame(await texts(page, '.job-list .badge'), ['Failing', 'Failing', 'OK'])
  const errors = await texts(page, 'td[data-label="Last error"]')
  t.match(errors, [/^command not found/, /^command not executable/, /^TypeError.* on host-1$/])
  t.equal((await texts(page, 'td[data-label="Run by"]'))[2], 'Last: host-2', 'the error is of an earlier run')
  await checkFit(t, page, 'job-failures')
}

export async function jobPaging(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  for (let index = 100; index <= 150; index++) await work.start(`paged/${index}`, 'job')
  const page = await fixture.open('#/jobs?prefix=paged/')
  await page.getByRole('button', { name: 'Next page' }).click()
  await page.getByRole('link', { name: 'paged/150' }).waitFor()
  t.strictSame(await names(page), ['paged/150'])
  await page.getByLabel('Status').selectOption('ok')
  await page.getByRole('link', { name: 'paged/100' }).waitFor()
  t.notMatch(page.url(), /after=/, 'a new filter starts at the first page')

  // The failing jobs fill the first page of the names that start with this lease's.
  for (let index = 0; index < 10; index++) await work.runJob(`paged/100/${index}`, failure('Error'))
  await page.goto(`${fixture.url}/console/${detail('paged/100', 'leases')}`)
  await card(page, 'Outcome').getByText('Running').waitFor()
}

export async function jobAttempts(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  const name = 'retried/report'
  const options = { attempts: 3, atLeastMs: HOUR_MS, expectEveryMs: 25 * HOUR_MS, retryDelayMs: HOUR_MS }
  await work.runJob(name, failure('DatabaseError 28P01'), options)
  const page = await fixture.open(detail(name, 'leases'))
  await card(page, 'Outcome').getByText('DatabaseError 28P01').waitFor()
  t.strictSame(await texts(page, '.page-head .badge'), ['Kept'], 'a retry needs no attention')
  await card(page, 'Events').getByText('DatabaseError 28P01').waitFor()
  await page.locator('.span.span-failed').waitFor()
  await fixture.audit(t, page)

  await page.getByRole('link', { name: 'Open in Jobs' }).click()
  t.match(await stat(page, 'Attempts').innerText(), /1 of 3\s+Waiting for a retry/)
  t.strictSame(await texts(page, '.page-head .badge'), ['Job', 'Retrying'])
  t.match(await card(page, 'Last error').innerText(), /being retried/)
  t.match(
    await card(page, 'Last error').innerText(),
    /Not recorded.*recordErrorMessages/,
    'it says how to get a message',
  )
  t.match(await stat(page, 'Due').innerText(), /in 1 d.*Expected every 1 d 1 h/s)
  t.equal(await page.getByRole('link', { name: 'Open the lease' }).getAttribute('href'), detail(name, 'leases'))
  await page.getByRole('link', { name: 'Search the history' }).click()
  await page.getByRole('row', { name: /Lease released.*Failed DatabaseError 28P01/ }).waitFor()

  await page.goBack()
  await confirmAction(page, 'Delete records of', name)
  await page.getByText('No outcomes are recorded for this name').waitFor()
  t.equal((await fixture.http('GET', `jobs/${encodeURIComponent(name)}`)).status, 404)
  t.equal((await fixture.http('GET', at(name))).status, 200, 'the lease stays')
}

/** The job as if its runs had taken this long, newest first. A job runs daily; a retry or a term follows at once. */
function withDurations(job: Body<'Job'>, durationsMs: readonly number[]): Body<'Job'> {
  const iso = (ms: number): string => new Date(ms).toISOString()
  let endMs = Date.now()
  const runs = job.runs!.map((run, index) => {
    const durationMs = durationsMs[index]!
    const times = { start: iso(endMs - durationMs), ...(run.end !== null && { end: iso(endMs), durationMs }) }
    endMs -= durationMs + (run.attempt === 1 ? 24 * HOUR_MS : 2_000)
    return { ...run, ...times }
  })
  const endOf = (result: string): string => runs.find((run) => run.result === result)!.end!
  const lastSuccess = job.kind === 'job' ? endOf('succeeded') : job.lastSuccess
  const dueAt = job.dueAt && iso(Date.parse(lastSuccess!) + job.expectEveryMs!)
  const lastError = { ...job.lastError!, at: endOf('failed') }
  return { ...job, runs, lastStart: runs[0]!.start, lastSuccess, dueAt, lastError }
}

/** Reloads the page, which then gets `json` for its job. */
async function showJob(page: Page, json: object): Promise<void> {
  await page.unrouteAll()
  await page.route(/\/v1\/jobs\//, (route) => route.fulfill({ json, headers: { date: new Date().toUTCString() } }))
  await page.reload()
  await stat(page, 'Last start').waitFor()
}

async function savePage(page: Page, view: string): Promise<void> {
  await page.setViewportSize({ ...PHONE, height: 1_500 })
  await saveScreenshots(page, `${view}-phone`)
  await page.setViewportSize({ ...DESKTOP, height: 1_240 })
  await saveScreenshots(page, view)
  await page.setViewportSize(DESKTOP)
}

export async function jobRuns(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  const name = 'billing/invoices'
  const options = { attempts: 3, atLeastMs: HOUR_MS, retryDelayMs: 1, expectEveryMs: 25 * HOUR_MS }
  const refused = failure('Error ECONNREFUSED', 1, { message: 'connect ECONNREFUSED 10.0.4.7:5432' })
  const reports = [SUCCESS, SUCCESS, failure('timeout'), SUCCESS, SUCCESS, SUCCESS, SUCCESS, refused, refused, refused]
  for (const [index, report] of reports.entries()) {
    const run = () => work.runJob(name, report, { ...options, holder: `cron-${1 + (index % 3)}` }).then(() => true)
    await waitFor('the backoff has ended', () => run().catch(() => false))
    if (report === SUCCESS) await fixture.api('DELETE', at(name))
  }
  const page = await fixture.open(detail(name))
  const chart = card(page, 'Last runs').getByRole('img')
  t.match(await chart.getAttribute('aria-label'), /^The duration of each run: 4 failed, 6 succeeded\. Shortest/)
  t.strictSame(await texts(page, '.job-runs th'), ['Start', 'Duration', 'Holder', 'Attempt', 'Result'])
  t.equal((await texts(page, 'td[data-label="Attempt"]')).join(''), '3211112111')
  t.equal((await texts(page, 'td[data-label="Result"]'))[0], 'Failed Error ECONNREFUSED')

  const job = await fixture.api<Body<'Job'>>('GET', `jobs/${encodeURIComponent(name)}`)
  const durationsMs = [31, 30, 0, 410, 385, 362, 371, 600, 344, 330].map((seconds) => seconds * 1_000)
  await showJob(page, withDurations(job, durationsMs))
  await page.getByText('Duration, oldest first').waitFor()
  t.equal((await texts(page, 'td[data-label="Duration"]'))[2], '0 ms')
  await fixture.audit(t, page)
  await savePage(page, 'job')
  await chart.hover({ position: { x: 100, y: 100 } })
  await page.getByText(/^5 min 30 s from /).waitFor()
  await page.mouse.move(0, 0)
}

export async function leaderTerms(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  const name = 'search/indexer'
  const crash = failure('TypeError', 1, { runs: 5 })
  const reports = [SUCCESS, {}, SUCCESS, failure('expired'), SUCCESS, {}, SUCCESS, crash, crash]
  for (const [index, report] of reports.entries())
    await work.send(name, 'release', await work.start(name, 'leader', { holder: `indexer-${index % 3}` }), report)
  const token = await work.start(name, 'leader', { holder: 'indexer-0' })
  await work.send(name, 'renew', token, SUCCESS)
  const page = await fixture.open(detail(name))
  await page.getByText('Its last 2 terms ended in an error or an expiry').waitFor()
  t.strictSame(await texts(page, '.job-runs th'), ['Start', 'Duration', 'Holder', 'Result'])
  t.match((await texts(page, 'td[data-label="Duration"]'))[0], / so far$/)

  const job = await fixture.api<Body<'Job'>>('GET', `jobs/${encodeURIComponent(name)}`)
  const durationsMs = [95_000, 4_200, 850, 71 * HOUR_MS, 0, 26 * HOUR_MS, 1_500_000, 5 * HOUR_MS, 12, 50 * HOUR_MS]
  await showJob(page, withDurations(job, durationsMs))
  await card(page, 'Last terms').getByText('Duration (log scale)').waitFor()
  await savePage(page, 'leader')

  await page.unrouteAll()
  await work.send(name, 'release', token, failure(HOSTILE.padEnd(120, 'W'), 1, { runs: 2 }))
  await work.start(name, 'leader', { holder: 'h'.repeat(255) })
  await pollNow(page)
  await card(page, 'Last terms').getByText(ESCAPED).waitFor()
  await fixture.audit(t, page)
  await page.setViewportSize({ width: 800, height: 800 })
  const [table, frame] = [await page.getByRole('table').boundingBox(), await card(page, 'Last terms').boundingBox()]
  t.ok(table!.width < frame!.width, 'the table fits its card on a tablet')
}

export async function largeGroup(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  const [name, slots] = ['large/outbox', 1_000]
  for (let started = 0; started < slots - 1; started += WRITES_AT_ONCE) {
    const length = Math.min(WRITES_AT_ONCE, slots - 1 - started)
    await Promise.all(Array.from({ length }, (_, i) => work.start(name, 'partition', { slots, holder: `relay-${i}` })))
  }
  const { holders } = await fixture.api<Body<'Lease'>>('GET', at(name))
  const [hanging, failing] = holders.slice(-2)
  await work.send(name, 'renew', failing!.token, failure('TypeError', 8, { message: HOSTILE.padEnd(250, 'W') }))
  await work.send(name, 'hang', hanging!.token, { slot: hanging!.slot, ttlMs: HOUR_MS })

  const page = await fixture.open(detail(name))
  await card(page, 'Partitions').waitFor()
  const shown = await partitions(page)
  t.strictSame(shown.slice(0, 4), [failing!.slot, hanging!.slot, 999, 0].map(String), 'failing, hanging, unowned, OK')
  t.equal(shown.length, 25)
  t.match(
    await page.getByRole('row').nth(1).innerText(),
    /Failing\s+8 failures in a row\s+backoff ends in.*relay-\d+.*TypeError/s,
  )
  t.match(await stat(page, 'Owned partitions').innerText(), /999\s+of 1,000/)
  await fixture.audit(t, page)
  await page.setViewportSize({ width: 800, height: 800 })
  const [table, frame] = [await page.getByRole('table').boundingBox(), await card(page, 'Partitions').boundingBox()]
  t.ok(table!.width < frame!.width, 'the table fits its card on a tablet')
  await page.setViewportSize(DESKTOP)
  await page.getByRole('button', { name: 'Next', exact: true }).click()
  await page.getByText('26 to 50').waitFor()
  await page.getByLabel('Partition or holder').fill('777')
  await page.getByText('1 of 1,000', { exact: true }).waitFor()
  t.strictSame(await partitions(page), ['777'])

  const workers = workersNameOf(name)
  const member = await work.start(workers, 'workers', { slots: 10, holder: 'relay-bad' })
  await work.send(workers, 'release', member, failure('Error ECONNREFUSED', 5))
  await pollNow(page)
  await page.getByRole('alert').getByText('relay-bad').waitFor()
  t.match(await card(page, 'Last error').innerText(), /ECONNREFUSED.*the worker as a whole/s)
}

export async function jobsInOverview(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  await work.start('team/group', 'partition', { slots: 2 })
  await work.runJob('other/secret', failure('Error'))
  const page = await fixture.open('#/overview', {
    role: [
      { prefix: '', verbs: ['cluster:read'] },
      { prefix: 'team/', verbs: ['lease:read'] },
    ],
  })
  const notice = page.locator('.notice', { hasText: 'Some work needs attention' })
  await card(page, 'Jobs').getByText('normal while they move').waitFor()
  t.equal(await notice.count(), 0, 'a moving partition is no alarm, nor is a job that the role may not read')

  await work.runJob('team/report', failure('Error'))
  await work.send('team/leader', 'release', await work.start('team/leader', 'leader'))
  await pollNow(page)
  await notice.getByText('1 unowned').waitFor()
  t.equal(await notice.locator('div').innerText(), 'Some work needs attention: 1 failing, 1 unowned.')
  t.equal(await notice.getByRole('link', { name: 'Runbook' }).getAttribute('href'), '#/runbook?name=job-failing')
  t.strictSame(await names(page), ['team/report', 'team/leader'])
  await fixture.audit(t, page)
  await notice.getByRole('link', { name: '1 failing' }).click()
  await page.getByRole('table', { name: 'Jobs', exact: true }).waitFor()
  t.strictSame(await names(page), ['team/report'])
}

export async function withoutOutcomes(t: Test, fixture: ConsoleFixture): Promise<void> {
  const work = new Work(t, fixture)
  await fixture.api('PUT', at('quiet/lock'), { holder: 'host-1', ttlMs: HOUR_MS })
  await work.start('quiet/job', 'job')
  const page = await fixture.open('#/pools')
  const visit = async (hash: string): Promise<void> => {
    await Promise.all([page.waitForResponse(/\/v1\/jobs/), page.goto(`${fixture.url}/console/${hash}`)])
    await page.getByText('Loading…').first().waitFor({ state: 'detached' })
    await painted(page)
  }
  const assertQuiet = async (what: string): Promise<void> => {
    t.equal(await page.locator('.outage, .live.bad').count(), 0, `${what}: no outage`)
    t.notMatch(await page.getByRole('main').innerText(), /Cannot load|Not available|do not allow/, `${what}: no error`)
  }
  const errors: string[] = []
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()))
  await visit(detail('quiet/lock', 'leases'))
  t.strictSame(errors, [], 'the browser logs no failed request')
  await assertQuiet('a plain lock')
  t.equal(await card(page, 'Outcome').count(), 0)

  await fixture.open('#/overview', { role: [{ prefix: '', verbs: ['cluster:read'] }] })
  await card(page, 'Members').waitFor()
  await assertQuiet('without lease:read')
  const sent = `performance.getEntriesByType('resource').filter(({ name }) => name.includes('/v1/jobs')).length`
  t.equal(await page.evaluate(sent), 0, 'it does not request jobs')
  await page.getByRole('link', { name: 'Jobs' }).click()
  await page.getByText('Your roles do not allow this').waitFor()
}

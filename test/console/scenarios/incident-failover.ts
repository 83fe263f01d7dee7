/** The incident "What happened at 03:12?": a failover ten minutes ago, followed by thousands of lease events. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '@leasehold/client'
import type { Page } from 'playwright-core'
import type { Test } from 'tap'
import { scratch } from '../../support/process.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { HANG_MS } from '../../support/until.js'
import { WallClock } from '../../system/chaos/wall-clock.js'
import { type ConsoleFixture, MEMBERS, WRITES_AT_ONCE } from '../fixture.js'
import { saveScreenshots } from '../screenshots.js'

const MINUTE_MS = 60_000
const JOBS_PER_WORKER = 60

/** Returns the names of the old and the new leader, and a member's URL. */
async function stageFailover(t: Test): Promise<{ crashed: string; elected: string; url: string }> {
  const file = join(scratch(t), 'clock')
  const setClocksBack = (minutes: number) => new WallClock(file, -minutes * MINUTE_MS)
  const { nodeFlags, env } = setClocksBack(10)
  const cluster = new ProcessCluster(t, { nodeFlags, env: () => env })
  const crashed = await cluster.serve(...MEMBERS)
  const survivors = MEMBERS.filter((name) => name !== crashed)
  const endpoints = survivors.map((name) => cluster.url(name))
  const client = createClient({ endpoints, name: 'scheduler', holder: 'worker-1', timeout: HANG_MS })
  t.teardown(() => client.close())
  const expire = async (name: string): Promise<void> => {
    // The client library would reject a grant that expires before it arrives.
    const { status } = await fetch(`${endpoints[0]}/v1/leases/${encodeURIComponent(name)}`, {
      method: 'PUT',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ holder: 'worker-1', ttlMs: 1_000 }),
    })
    t.equal(status, 200)
    await (await client.acquire(name, { ttl: '1m', wait: '1m', holder: 'worker-2' })).release()
  }

  await expire('reports/daily')
  // The link to an election starts at its whole second, which must not include that expiry.
  await sleep(1_000)
  await cluster.kill(crashed)
  const elected = await cluster.settled(...survivors)
  await expire('billing/leader')
  await cluster.serve(crashed)

  setClocksBack(7)
  const work = async (_: unknown, worker: number): Promise<void> => {
    for (let job = 0; job < JOBS_PER_WORKER; job++)
      await (await client.acquire(`jobs/${worker}-${job}`, { ttl: '5m' })).release()
  }
  await Promise.all(Array.from({ length: WRITES_AT_ONCE }, work))
  setClocksBack(0)
  return { crashed, elected, url: endpoints[0]! }
}

const rows = (page: Page, table: string) => page.getByRole('table', { name: table, exact: true }).locator('tbody tr')

export async function failover(t: Test, fixture: ConsoleFixture): Promise<void> {
  const { crashed, elected, url } = await stageFailover(t)
  const page = await fixture.open('', { url })
  const events = rows(page, 'Events')
  await rows(page, 'Recent events').first().waitFor()
  const since = page.getByRole('link', { name: /^elected 1\d min ago$/ })
  await since.waitFor()
  await saveScreenshots(page, 'failover-overview')
  await since.click()
  await events.first().waitFor()
  const election = new RegExp(`Leader elected\\s+${elected}\\s+Replaces ${crashed} in term \\d+`)
  t.match(await events.first().innerText(), election, 'the history starts with the election')
  t.match(await rows(page, 'Leader and members').innerText(), election)
  const expiry = events.filter({ hasText: 'Lease expired' }).getByRole('link', { name: 'billing/leader' })
  t.equal(await expiry.getAttribute('href'), '#/leases?name=billing%2Fleader', 'what followed links to its object')
  await saveScreenshots(page, 'failover')
  await fixture.audit(t, page)

  await page.getByRole('button', { name: 'Next page' }).click()
  await events.first().getByText('jobs/').waitFor()
  t.equal(await events.filter({ hasText: 'Leader elected' }).count(), 0, 'the election is on one page only')
  await page.getByLabel('Type').selectOption('leaderElected')
  await events.first().getByText('Leader elected').waitFor()
  t.equal(await events.filter({ hasNotText: 'Leader elected' }).count(), 0)
  await page.getByLabel('Type').selectOption('expired')
  await events.first().getByText('Lease expired').waitFor()
  t.equal(await events.count(), 1, 'a filter starts at the first page, within the time range')
  await page.getByLabel('Time range').selectOption('1h')
  await events.first().getByText('reports/daily').waitFor()
  await page.getByRole('searchbox', { name: 'Name' }).fill(' billing/ ')
  await events.first().getByText('billing/leader').waitFor()
  await page.getByRole('searchbox', { name: 'Principal' }).fill('nobody')
  await page.getByText('No events match').waitFor()
  t.equal(new URL(page.url()).hash, '#/history?order=oldest&type=expired&last=1h&prefix=billing%2F&principal=nobody')

  await page.getByLabel('From').fill('yesterday')
  await page.keyboard.press('Enter')
  await page.getByText('Not applied').waitFor()
  await page.getByLabel('From').fill('2026-01-02 03:12')
  await page.keyboard.press('Enter')
  await page.waitForURL(/since=2026-01-02T03%3A12%3A00\.000Z$/)
}

const ELECTION = { id: 1, type: 'leaderElected', member: 'n2', previousLeader: 'n1', directoryId: null, term: 4 }

export async function incompleteHistory(t: Test, fixture: ConsoleFixture): Promise<void> {
  const page = await fixture.open('#/leases')
  const missing = { gaps: [{ first: 5, last: 14 }], trimmedBefore: '2026-01-02T03:04:05.000Z' }
  await page.route('**/v1/history?*', async (route) => {
    // The second request of each search is never answered.
    if (!route.request().url().includes('after='))
      await route.fulfill({ json: { events: [], next: 'c.9', remaining: 900_000, ...missing } })
  })
  await page.route('**/v1/cluster/history*', (route) =>
    route.fulfill({ json: { events: [{ ...ELECTION, at: '2026-01-01T00:00:00.000Z', afterSeq: 20 }] } }),
  )
  await page.getByRole('link', { name: 'History', exact: true }).click()
  await page.getByText('Searching: 900,000 events left').waitFor()
  await page.getByRole('button', { name: 'Stop' }).click()
  await page.getByText('Stopped with 900,000 events left').waitFor()
  t.match(await page.getByRole('main').innerText(), /Events before Jan 2, 03:04:05 UTC are no longer kept/)
  t.match(await rows(page, 'Events').innerText(), /Leader elected\s+n2\s+Replaces n1 in term 4/)
  t.match(await page.getByRole('main').innerText(), /This member lacks 10 events/)
}

/** Opens each view on the demo workload. With `SCREENSHOTS=DIRECTORY`, also saves the pictures for the manual there. */
import { setTimeout as sleep } from 'node:timers/promises'
import { runDemo } from '@leasehold/server/cli'
import type { Page } from 'playwright-core'
import type { Test } from 'tap'
import { type ConsoleFixture, MEMBERS } from '../fixture.js'
import { saveScreenshots } from '../screenshots.js'

const DIRECTORY = process.env.SCREENSHOTS
/** Long enough to fill the charts and the timeline. It ends while the demo's failing worker is down. */
const WARM_UP_MS = 70_000
/** The fragment of each view, and text that it shows only once the demo runs. */
const VIEWS = {
  overview: ['#/overview', 'n3'],
  leases: ['#/leases?name=billing%2Fleader', 'scheduler-b'],
  quotas: ['#/quotas?name=api%2Frequests&key=price-crawler', 'storefront'],
  usage: ['#/quotas?name=llm%2Ftokens&view=key&key=acme', '500,000'],
  pools: ['#/pools?name=render&workers=render-b2&tenant=storefront', 'render-b2'],
  jobs: ['#/jobs', 'Partition group'],
  retries: ['#/jobs?name=jobs%2Fsend-invoices', 'ECONNRESET'],
  terms: ['#/jobs?name=billing%2Fleader', 'Last terms'],
  partitions: ['#/leases?name=orders%2Foutbox', 'relay-4'],
} as const

export async function demo(t: Test, fixture: ConsoleFixture): Promise<void> {
  const stop = new AbortController()
  const client = { endpoints: MEMBERS.map((name) => fixture.cluster.url(name)), credential: fixture.adminKey }
  const running = runDemo({ client, signal: stop.signal, speed: DIRECTORY === undefined ? 10 : 1 })
  const warm = sleep(DIRECTORY === undefined ? 0 : WARM_UP_MS)
  try {
    const pages = new Map<string, Page>()
    const page = await fixture.open('#/pools?name=databases&workers=db-a1,db-a2,db-b1,db-b2')
    await page.getByRole('list', { name: 'Affected tenants' }).waitFor()
    for (const [view, [hash, text]] of Object.entries(VIEWS)) {
      await page.evaluate(`location.hash = '${hash}'`)
      await page.locator('main').getByText(text).filter({ visible: true }).first().waitFor()
      t.pass(`the ${view} view shows ${text}`)
      if (DIRECTORY !== undefined) pages.set(view, await fixture.open(hash, { inNewTab: true }))
    }
    await warm
    // A busy machine sheds some of the demo's first requests.
    await pages.get('overview')?.getByText('All is well').waitFor()
    for (const [view, page] of pages) await saveScreenshots(page, view)
  } finally {
    stop.abort()
    await running
  }
}

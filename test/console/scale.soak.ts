/** The console stays responsive with 100,000 leases. */
import t from '#tap'
import { chromiumMissing } from './browser.js'
import { ConsoleFixture } from './fixture.js'
import { leasesAtScale } from './scenarios/leases.js'

const STALL_MS = 500
const skip = chromiumMissing()

t.test('showing 100,000 leases does not stall the page', { skip }, async (t) => {
  const usedMs = await leasesAtScale(t, await ConsoleFixture.start(t), 100_000)
  t.ok(usedMs < STALL_MS, `it takes ${usedMs} ms of the main thread`)
})

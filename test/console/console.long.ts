/**
 * Drives the console in Chromium. Each function that a file in `scenarios/` exports is a test; it must leave all three
 * members running. `ONLY=leases,pools` selects files or functions by name.
 */
import { readdirSync } from 'node:fs'
import t, { type Test } from '#tap'
import { scaled } from '../support/effort.js'
import { chromiumMissing } from './browser.js'
import { ConsoleFixture } from './fixture.js'

type Scenario = (t: Test, fixture: ConsoleFixture) => Promise<unknown>

const FOLDER = new URL('scenarios/', import.meta.url)
/**
 * These run only at full effort or by name. They fill large tables, start more clusters, wait through outages, or show
 * further cases of a view that the gate drives anyway.
 */
const EXPENSIVE = [
  'clusterName',
  'countsAfterRestart',
  'databaseFailover',
  'demo',
  'droppedUsage',
  'failover',
  'filters',
  'jobList',
  'jobPaging',
  'jobsWaitForTokens',
  'largeGroup',
  'largestPool',
  'leaderTerms',
  'leaseKept',
  'leaseSlots',
  'leasesAtScale',
  'manyAffectedTenants',
  'onEtcd',
  'outages',
  'pendingPlanAndBilling',
  'perKeyQuotas',
  'scheduleRefusals',
  'scheduleStates',
  'statelessPool',
  'stuckHolder',
  'throttledCustomer',
  'timeZone',
  'totalUnderLoad',
  'totalWithOtherLimits',
  'twoMonths',
  'withoutEtcd',
  'withoutPostgres',
]
const omitted = scaled([], EXPENSIVE)
const only = process.env.ONLY?.split(',')
const skip = chromiumMissing()

const scenarios: [name: string, run: Scenario][] = []
for (const file of readdirSync(FOLDER).filter((name) => name.endsWith('.js'))) {
  const view = file.slice(0, -'.js'.length)
  for (const [name, run] of Object.entries<Scenario>(await import(new URL(file, FOLDER).href)))
    if (only === undefined ? !omitted.includes(name) : only.includes(view) || only.includes(name))
      scenarios.push([`${view}: ${name}`, run])
}
if (scenarios.length === 0) throw new Error(`ONLY=${only} matches no scenario`)

t.test('the console in Chromium', { skip }, async (t) => {
  const fixture = await ConsoleFixture.start(t)
  for (const [name, run] of scenarios) {
    await t.test(name, async (t) => {
      try {
        await run(t, fixture)
      } finally {
        t.strictSame(await fixture.reset(), [], 'no page had a fault')
      }
    })
  }
})

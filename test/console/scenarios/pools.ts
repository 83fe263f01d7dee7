/** The pools view: the list, tiles, a tenant's shard, the blast radius, cordons and crashes. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Locator, Page } from 'playwright-core'
import type { Test } from 'tap'
import { type ConsoleFixture, confirmAction, DESKTOP, PHONE, pollNow, WRITES_AT_ONCE } from '../fixture.js'
import { saveBothWidths } from '../screenshots.js'

const HOSTILE = '<img src=x onerror=alert(1)><script>alert(2)</script>\u202eשלום'.padEnd(249, 'x')
const SHOWN = HOSTILE.replace('\u202e', '\\u202e')

const card = (page: Page, name: string): Locator => page.getByRole('region', { name, exact: true })
const tile = (page: Page, id: string): Locator => page.locator(`[data-worker="${id}"]`)
const idsOf = async (tiles: Locator): Promise<string[]> =>
  (await Promise.all((await tiles.all()).map((one) => one.getAttribute('data-worker')))).map(String).sort()

/** Creates a pool with the workers w0, w1 and so on in three zones. Returns a function that takes one down. */
async function createPool(
  fixture: ConsoleFixture,
  name: string,
  count: number,
  spec: object,
): Promise<(index: number) => Promise<unknown>> {
  const url = `pools/${name}`
  await fixture.api('PUT', url, { settleMs: 200, forgetMs: 600_000, workersMax: Math.max(50, count), ...spec })
  const tokens: unknown[] = []
  const join = async (index: number): Promise<void> => {
    const meta = 'metaBytesMax' in spec ? { meta: `10.0.0.${index}:8080` } : {}
    // The client library sends a batch in one frame, which costs much less than an HTTP request each.
    const options = { zone: `zone-${'abc'[index % 3]}`, ttl: 600_000, ...meta }
    tokens[index] = (await fixture.client.pool(name).join(`w${index}`, options)).token
  }
  for (let from = 0; from < count; from += WRITES_AT_ONCE)
    await Promise.all(Array.from({ length: Math.min(WRITES_AT_ONCE, count - from) }, (_, at) => join(from + at)))
  while ((await fixture.api<{ workers: { up: number } }>('GET', url)).workers.up < count) await sleep(50)
  return (index) => fixture.api('DELETE', `${url}/workers/w${index}?token=${tokens[index]}&keepPlace=true`)
}

export async function statelessPool(t: Test, fixture: ConsoleFixture): Promise<void> {
  const url = 'pools/pools.ingest'
  const takeDown = await createPool(fixture, 'pools.ingest', 12, { metaBytesMax: 255 })
  const page = await fixture.open('#/pools?prefix=pools.none')
  await page.getByText('No pool matches').waitFor()
  await page.getByLabel('Search by prefix').fill('pools.in')
  await page
    .getByRole('row', { name: /pools\.ingest.*12 up.*stateless/ })
    .getByRole('link')
    .click()
  const blast = card(page, 'Blast radius')

  for (const tenant of ['..', '.', 'a/b?c#d%', HOSTILE, 'acme']) {
    const resource = `${url}/explain?tenant=${encodeURIComponent(tenant)}`
    const { workers } = await fixture.api<{ workers: string[] }>('GET', resource)
    await page.getByLabel('Tenant ID').fill(tenant)
    await page.getByLabel('Tenant ID').press('Enter')
    const rows = new RegExp(`^${workers.map((id) => `Shard${id} .*`).join('')}Spare.*Spare`)
    await page.getByRole('list', { name: 'Workers of the tenant' }).filter({ hasText: rows }).waitFor()
    t.same(await idsOf(page.locator('[role=option].role-member')), workers.toSorted(), 'the shard is highlighted')
  }
  await blast.getByRole('button', { name: "Tenant's shard and spares" }).click()
  await blast.getByText(/% of other tenants would lose a worker/).waitFor()
  await blast.getByText(/^Estimated from/).waitFor()
  await page.reload()
  await blast.getByText('of 6 workers').waitFor()
  await blast.getByRole('button', { name: 'Clear' }).click()
  await card(page, 'Selected workers').waitFor({ state: 'hidden' })

  await page.getByRole('listbox', { name: 'Workers in zone-b' }).focus()
  await page.keyboard.press('ArrowRight')
  await page.keyboard.press('Space')
  await page.waitForURL(/workers=w4/)
  await page.setViewportSize(PHONE)
  await page.evaluate('scrollTo(0, 0)')
  const result = (await blast.getByRole('status').boundingBox())!
  t.ok(result.y + result.height <= PHONE.height + 1, 'on a phone, the blast radius is on the screen')
  await page.setViewportSize(DESKTOP)
  await confirmAction(page, 'Cordon', 'w4')
  t.equal((await fixture.api('GET', url)).cordoned, 1)
  await tile(page, 'w4').getByText('cordoned').waitFor()
  await takeDown(2)
  await tile(page, 'w2').getByText('down').waitFor()
  await blast.getByRole('button', { name: 'All that are down' }).click()
  await blast.getByText('of 2 workers').waitFor()
  await blast.getByRole('status').waitFor()
  await confirmAction(page, 'Uncordon', 'w4')
  t.equal((await fixture.api('GET', url)).cordoned, 0)

  await fixture.api('PUT', `${url}/workers/w4`, { zone: 'zone-b', meta: HOSTILE, takeover: true, ttlMs: 600_000 })
  for (const index of [0, 1, 3, 5, 8, 11]) await takeDown(index)
  await pollNow(page)
  await page.getByRole('alert').filter({ hasText: 'This pool is frozen. 7 of 12 workers are down' }).waitFor()
  await blast.getByText('of 8 workers').waitFor()
  await card(page, 'Selected workers').getByText(SHOWN).waitFor()
  await fixture.audit(t, page)

  await fixture.api('DELETE', url)
  await pollNow(page)
  await page.getByText('There is no such pool').waitFor()
}

export async function poolCrashLoop(t: Test, fixture: ConsoleFixture): Promise<void> {
  const url = 'pools/pools.crashing'
  await createPool(fixture, 'pools.crashing', 12, {})
  const page = await fixture.open('#/pools?name=pools.crashing')
  await tile(page, 'w0').waitFor()
  t.equal(await card(page, 'Recent crashes').count(), 0)

  const restart = (id: string, zone: string) =>
    fixture.api('PUT', `${url}/workers/${id}`, { zone, takeover: true, ttlMs: 600_000 })
  for (let round = 0; round < 5; round++) await restart('w3', 'zone-a')
  const { token } = await restart('w7', 'zone-b')
  await fixture.api('DELETE', `${url}/workers/w7?token=${token}&crashed=true`)
  await pollNow(page)
  await page.getByText('This pool is in a crash loop').waitFor()
  await card(page, 'Recent crashes').getByText('7 since the pool was created').waitFor()
  t.match(await card(page, 'Recent crashes').locator('tbody tr').allTextContents(), [
    /^w35.+ agoTaken over by a new process$/,
    /^w72.+ agoIts work failed$/,
  ])
  await fixture.audit(t, page)
  await saveBothWidths(page, 'pool-crash-loop')

  await page.getByRole('link', { name: '← Pools' }).click()
  await page.getByLabel('Search by prefix').fill('pools.crash')
  await page.getByRole('row', { name: /pools\.crashing.*Crash loop/ }).waitFor()
  await fixture.api('DELETE', url)
}

export async function isolatedPool(t: Test, fixture: ConsoleFixture): Promise<void> {
  await createPool(fixture, 'pools.state', 3, { class: 'isolated', shardSize: 2, overlapMax: 1 })
  for (const tenant of ['acme', HOSTILE, 'globex'])
    await fixture.api('PUT', `pools/pools.state/shards/${encodeURIComponent(tenant)}`)
  const page = await fixture.open('#/pools?name=pools.state&tenant=nobody&workers=w0,w1,gone', { role: 'read-only' })
  await page.getByText('This tenant has no shard').waitFor()
  await page.getByText('3 of 3 tenants would lose a worker. 1 would lose every worker.').waitFor()
  const affected = page.getByRole('list', { name: 'Affected tenants' }).getByRole('listitem')
  t.match(await affected.allTextContents(), [/loses 2 of 2/, /loses 1 of 2/, /loses 1 of 2/])
  t.equal(await page.getByRole('button', { name: /cordon/i }).count(), 0, 'a read-only role has no actions')
  await page.getByText('To cordon a worker, you need pool:set.').waitFor()
  await affected.getByRole('button', { name: SHOWN }).click()
  await page.getByText('The cluster assigned and stores this shard').waitFor()
  t.equal(await page.getByLabel('Tenant ID').inputValue(), HOSTILE)
  await fixture.audit(t, page)

  for (let index = 10; index < 35; index++) await fixture.api('PUT', `pools/pools.t${index}`, {})
  await page.getByRole('link', { name: '← Pools' }).click()
  await page.getByLabel('Search by prefix').fill('pools.')
  await page.waitForURL(/prefix=/)
  await page.getByRole('link', { name: 'pools.t33' }).waitFor()
  await page.getByRole('button', { name: 'Next page' }).click()
  await page.getByRole('row', { name: /pools\.t34.*Too few workers/ }).waitFor()
  await fixture.audit(t, page)
  await page.getByRole('link', { name: 'pools.t34' }).click()
  await page.getByText('No workers yet').waitFor()
  for (let index = 10; index < 35; index++) await fixture.api('DELETE', `pools/pools.t${index}`)
  await fixture.api('DELETE', 'pools/pools.state')
}

export async function manyAffectedTenants(t: Test, fixture: ConsoleFixture): Promise<void> {
  const url = 'pools/pools.crowded'
  await createPool(fixture, 'pools.crowded', 18, { class: 'isolated', shardSize: 2, overlapMax: 1 })
  const tenants = Array.from({ length: 110 }, (_, index) => `t${index}`)
  for (const tenant of tenants) await fixture.api('PUT', `${url}/shards/${tenant}`)
  const workers = Array.from({ length: 18 }, (_, index) => `w${index}`)
  const page = await fixture.open(`#/pools?name=pools.crowded&workers=${workers}`)
  const blast = card(page, 'Blast radius')
  const rows = blast.getByRole('list', { name: 'Affected tenants' }).getByRole('button')
  await blast.getByText('1 to 100 of 110').waitFor()
  const first = await rows.allTextContents()
  await blast.getByRole('button', { name: 'Next' }).click()
  await blast.getByText('101 to 110 of 110').waitFor()
  await rows.nth(10).waitFor({ state: 'detached' })
  t.same([...first, ...(await rows.allTextContents())].sort(), tenants.toSorted(), 'the pages list each tenant once')
  t.ok(await blast.getByRole('button', { name: 'Next' }).isDisabled())
  await fixture.audit(t, page)

  await tile(page, 'w0').click()
  await blast.getByText('1 to 100 of 110').waitFor()
  t.pass('another selection starts at its first page')
  await fixture.api('DELETE', url)
}

export async function largestPool(t: Test, fixture: ConsoleFixture): Promise<void> {
  const takeDown = await createPool(fixture, 'pools.large', 2_000, {})
  await Promise.all(Array.from({ length: 40 }, (_, index) => takeDown(index * 49)))
  const page = await fixture.open('#/pools?name=pools.large&tenant=acme&zone=zone-a')
  await page
    .locator('.blast-headline')
    .getByText('100% of tenants would lose a worker. None would lose every worker.')
    .waitFor()
  t.equal(await page.locator('[role=option]').count(), 2_000)
  t.equal(await page.locator('main [tabindex="0"]').count(), 3, 'each zone is one tab stop')

  const expensive: string[] = []
  page.on('request', (request) => void (/blast-radius|explain/.test(request.url()) && expensive.push(request.url())))
  await page.waitForResponse(/pools\.large$/)
  await page.locator('[role=listbox]').first().focus()
  await page.keyboard.press('End')
  await page.locator('.worker-caption').getByText('w1998, up').waitFor()
  await page.keyboard.press('Space')
  await page.locator('.notice').getByText('too many workers to list in a URL').waitFor()
  t.match(page.url(), /zone=zone-a$/, 'a list that does not fit leaves the selection as it was')
  t.same(expensive, [], 'a poll does not repeat the expensive reads')

  // Queries by role take long among 2,000 elements.
  await page.locator('button', { hasText: 'Clear' }).click()
  await page.locator('section[aria-label="Selected workers"]').waitFor({ state: 'hidden' })
  await page.locator('button', { hasText: 'All that are down' }).click()
  await page.locator('.card-head').getByText('of 40 workers').waitFor()
  await page
    .locator('.blast-headline')
    .getByText(/^About [\d.]+% of tenants/)
    .waitFor()
  await page.locator('[aria-label^="Filter by ID"]').fill('w19')
  await tile(page, 'w0').waitFor({ state: 'hidden' })
  await fixture.audit(t, page)
  await fixture.api('DELETE', 'pools/pools.large')
}

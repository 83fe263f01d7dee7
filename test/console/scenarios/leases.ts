/** The Leases view: the list, a lease's holders, waiters and timeline, Revoke, and the check of the hash chain. */

import { createClient } from '@leasehold/client'
import { OK } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import type { Locator, Page } from 'playwright-core'
import type { Test } from 'tap'
import { ProcessCluster } from '../../support/process-cluster.js'
import { RawSession } from '../../support/system/wire/session.js'
import { HANG_MS } from '../../support/until.js'
import { checkFit } from '../fit.js'
import { type ConsoleFixture, confirmAction, pollNow } from '../fixture.js'
import { saveScreenshots } from '../screenshots.js'

const HOUR_MS = 3_600_000
const HOSTILE = '<img src=x onerror=alert(1)><script>alert(2)</script> \u202eשלום'

const at = (name: string): string => `leases/${encodeURIComponent(name)}`
const detail = (name: string): string => `#/leases?name=${encodeURIComponent(name)}`
const card = (page: Page, name: string): Locator => page.getByRole('region', { name, exact: true })
const column = (page: Page, table: string, title: string): Promise<string[]> =>
  page.locator(`table[aria-label="${table}"] td[data-label="${title}"]`).allTextContents()

async function acquire(fixture: ConsoleFixture, name: string, holder: string, more: object = {}): Promise<number> {
  return (await fixture.api<{ token: number }>('PUT', at(name), { holder, ttlMs: HOUR_MS, ...more })).token
}

/** Joins the queue and returns once the server lists the waiter. `offer` resolves to the offered token. */
async function enqueue(
  fixture: ConsoleFixture,
  name: string,
  holder: string,
  more: object = {},
): Promise<{ offer: Promise<number> }> {
  const offer = acquire(fixture, name, holder, { waitMs: 240_000, ...more })
  offer.catch(() => {})
  for (;;) {
    const { waiters } = await fixture.api<{ waiters: { holder: string }[] }>('GET', `${at(name)}/waiters`)
    if (waiters.some((waiter) => waiter.holder === holder)) return { offer }
  }
}

export async function leaseList(t: Test, fixture: ConsoleFixture): Promise<void> {
  const long = `list/${'n'.repeat(250)}`
  await acquire(fixture, long, 'h'.repeat(255), { meta: HOSTILE })
  for (const holder of ['r1', 'r2']) await acquire(fixture, 'list/shared', holder, { slots: 5 })
  await acquire(fixture, 'list/gone', 'earlier')
  await fixture.api('DELETE', at('list/gone'))
  const page = await fixture.open('#/leases?prefix=list/', { role: 'read-only' })
  await page.getByRole('link', { name: 'list/shared' }).waitFor()
  t.strictSame(await column(page, 'Leases', 'Name'), [long, 'list/shared'])
  t.strictSame(await column(page, 'Leases', 'Slots'), ['1 of 1', '2 of 5'])
  t.match((await column(page, 'Leases', 'Holder'))[1], /^r1\s*oldest of 2 slots$/, 'slots are not counted as workers')
  t.ok(await page.getByText('2 leases, with 3 slots in use').isVisible())
  await fixture.audit(t, page)

  const search = page.getByRole('searchbox', { name: 'Search by prefix' })
  await search.fill('list/*')
  await page.getByText('A prefix may only have').waitFor()
  await search.fill('list/gone')
  await page.getByText('No held lease has this prefix').waitFor()
  await page.getByRole('link', { name: 'Open the history of list/gone' }).press('Enter')
  await page.getByText('Last grant revoked').waitFor()
  t.equal(new URL(page.url()).hash, detail('list/gone'), 'a free lease can be opened for its history')

  await page.goto(`${fixture.url}/console/${detail(long)}`)
  await page.locator('.span-held.span').waitFor()
  t.equal(await page.locator('.lease-meta').textContent(), HOSTILE.replace('\u202e', '\\u202e'), 'metadata stays text')
  t.equal(await page.getByRole('button', { name: 'Revoke' }).count(), 0, 'a read-only role cannot revoke')
  await page.getByText('To revoke a grant, you need lease:operate.').waitFor()
  await fixture.audit(t, page)
  await page.goto(`${fixture.url}/console/${detail(HOSTILE)}`)
  await page.getByText('No lease can have this name').waitFor()
  await page.goto(`${fixture.url}/console/${detail('list/never')}`)
  await page.getByText('No history').waitFor()

  await fixture.open(detail('list/shared'), { role: [{ prefix: 'list/', verbs: ['lease:read'] }] })
  await page
    .locator('.stat', { hasText: 'Held for' })
    .getByText(/^Since /)
    .waitFor()
  await card(page, 'Timeline').getByText('Your roles do not allow this').waitFor()
  await card(page, 'Holders').getByText('r2').waitFor()
  t.strictSame(await column(page, 'Holders', 'Slot'), ['0', '1'], 'without history:read, the holders are still shown')

  // A misconfigured proxy decodes the name.
  await page.route(/\/v1\/.*%2F/, (route) => route.continue({ url: route.request().url().replaceAll('%2F', '/') }))
  for (const view of ['leases', 'quotas', 'pools']) {
    await page.evaluate(`location.hash = '#/${view}?name=list%2Fshared'`)
    await pollNow(page)
    await page.getByText(`/v1/${view}/list%2Fshared. A proxy probably decoded`).waitFor()
    t.notMatch(await page.getByRole('main').innerText(), /Free|Nobody|no such/, `${view}: that is not absence`)
  }
}

export async function leaseDetail(t: Test, fixture: ConsoleFixture): Promise<void> {
  const name = 'detail/leader'
  const post = (action: string, body: object) => fixture.api('POST', `${at(name)}/${action}`, body)
  await fixture.api('PUT', `quotas/${encodeURIComponent(name)}`, { bandwidths: [{ tokens: 1, perMs: 1_000 }] })
  await post('release', { token: await acquire(fixture, name, 'a') })
  await acquire(fixture, name, 'b', { ttlMs: 300, lockDelayMs: 2_000 })
  const third = await acquire(fixture, name, 'c', { waitMs: HANG_MS })
  await post('renew', { token: third })
  const { offer } = await enqueue(fixture, name, 'd')
  await post('transfer', { token: third, to: 'd' })
  await post('renew', { token: await offer })
  const low = await enqueue(fixture, name, 'low')
  const high = await enqueue(fixture, name, 'high', { priority: 5 })

  const page = await fixture.open(detail(name))
  await card(page, 'Waiters').getByText('low').waitFor()
  await page.locator('.span.span-held').waitFor()
  t.match(await column(page, 'Waiters', 'Waiter'), [/^1high/, /^2low/])
  t.match(await column(page, 'Holders', 'Since'), [/\d\d:\d\d:\d\d/])
  t.strictSame(await page.locator('.timeline-holder').allTextContents(), ['a', 'b', 'c', 'd'])
  for (const kind of ['released', 'expired', 'delay', 'transferred'])
    t.equal(await page.locator(`.span.span-${kind}`).count(), 1, kind)
  t.notMatch((await column(page, 'Events', 'Event')).join(), /quota/, 'a quota of the same name is left out')
  await page.getByText(`Token ${await offer}`, { exact: true }).waitFor()
  await checkFit(t, page, 'lease')
  await fixture.audit(t, page)

  const details = page.locator('.timeline-details')
  await page.locator('.span.span-expired').hover()
  await details.getByText('then expired').waitFor()
  await page.locator('.span[tabindex="0"]').press('Home')
  await details.getByText('then released').waitFor()
  await page.keyboard.press('Enter')
  await page.waitForURL(/from=\d+&to=\d+/)
  await page.goBack()
  await page.getByRole('button', { name: 'Recent', pressed: true }).waitFor()

  // The lease changes hands while the dialog is open.
  await page.getByRole('button', { name: `Revoke ${name}` }).click()
  await post('release', { token: await offer })
  await post('renew', { token: await high.offer })
  await page.locator('.lease-holder', { hasText: 'high' }).waitFor()
  await page.getByRole('dialog').getByRole('textbox').fill(name)
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').getByText('Failed').waitFor()
  t.match(await fixture.api('GET', at(name)), { holder: 'high' }, 'Revoke does not hit the successor')
  await page.keyboard.press('Escape')
  const claimed = low.offer.then((token) => post('renew', { token }))
  await confirmAction(page, 'Revoke', name)
  t.match(await claimed, { holder: 'low' }, 'Revoke ends the grant that is shown')
  await page.locator('.span.span-revoked').waitFor()
}

export async function revokeWithLockDelay(t: Test, fixture: ConsoleFixture): Promise<void> {
  const name = 'delay/report'
  await acquire(fixture, name, 'a', { lockDelayMs: HOUR_MS })
  const page = await fixture.open(detail(name))
  await page.getByRole('button', { name: `Revoke ${name}` }).click()
  t.match(await page.getByRole('dialog').innerText(), /with a lock-delay, no waiter gets the lease until/)
  await page.keyboard.press('Escape')
  await confirmAction(page, 'Revoke', name)
  await page.getByText('Lock-delay left').waitFor()
}

export async function leaseSlots(t: Test, fixture: ConsoleFixture): Promise<void> {
  const name = 'slots/outbox'
  for (const holder of ['a', 'a', 'b', 'a']) await acquire(fixture, name, holder, { slots: 9 })
  const token = await acquire(fixture, name, 'b', { slots: 8, lockDelayMs: HOUR_MS })
  await fixture.api('DELETE', `${at(name)}?token=${token}`)
  const page = await fixture.open(detail(name))
  await card(page, 'Slots').getByText('Free: 3 of 8 (slots 5-7). Holders ask for 8 to 9 slots').waitFor()
  t.strictSame(await column(page, 'Slots by holder', 'Count'), ['3', '2'])
  t.strictSame(await page.locator('.lease-ranges > span').allInnerTexts(), ['0-1, 3', '2', 'Lock-delay 4'])
  await card(page, 'Events').waitFor()
  await checkFit(t, page, 'slots')
  await fixture.audit(t, page)
}

export async function leaseKept(t: Test, fixture: ConsoleFixture): Promise<void> {
  const name = 'kept/nightly'
  await fixture.api('POST', `${at(name)}/release`, { token: await acquire(fixture, name, 'a'), keepMs: 100 })
  const page = await fixture.open(detail(name))
  await page.getByText('Last grant released').waitFor()
  await page.getByText('Ended as planned').waitFor()
  t.match(await column(page, 'Events', 'Event'), [/^keep ended/, /^kept/, /^released/, /^granted/])
  t.match((await column(page, 'Events', 'Cause'))[1], /^Not a run/)
  t.equal(await page.getByText('1 grant', { exact: true }).count(), 1, 'the kept grant is not counted')
  t.equal(await page.locator('main :is(.span.span-expired, .badge.warn)').count(), 0, 'nothing looks like a failure')
  await saveScreenshots(page, 'kept')
  await page.goto(`${fixture.url}/console/#/history`)
  const row = page.locator('.event-table tr', { hasText: name }).filter({ hasText: 'Keep ended' })
  await row.waitFor()
  t.equal(await row.locator('.warn').count(), 0)

  await fixture.api('POST', `${at(name)}/release`, { token: await acquire(fixture, name, 'b'), keepMs: 600_000 })
  await page.goto(`${fixture.url}/console/#/leases?prefix=kept/`)
  await page.getByRole('table', { name: 'Leases' }).getByText('Kept', { exact: true }).waitFor()
  await page.getByRole('link', { name }).click()
  await page.getByText('Its run has ended', { exact: true }).waitFor()
  await fixture.api('DELETE', at(name))
  await page.getByText(/^Kept after a run for .*, then revoked by/).waitFor()
}

export async function leaseHashChain(t: Test, fixture: ConsoleFixture): Promise<void> {
  const name = 'chain/lock'
  for (const holder of ['a', 'b'])
    await fixture.api('POST', `${at(name)}/release`, { token: await acquire(fixture, name, holder) })
  const page = await fixture.open(detail(name))
  const verify = page.getByRole('button', { name: 'Verify the whole chain' })
  await page.getByText('Every loaded event (4) matches').waitFor()
  await verify.click()
  await page.getByText('The chain is intact').waitFor()

  await page.route('**/v1/history?*', () => {})
  await verify.click()
  await page.getByRole('button', { name: 'Cancel' }).click()
  await page.getByText('it proves nothing: you canceled it').waitFor()
  await page.unrouteAll()

  const { seq } = (await fixture.api<Body<'Events'>>('GET', `${at(name)}/history`)).events[2]!
  await page.route('**/history?*', async (route) => {
    const response = await route.fetch()
    const body = (await response.json()) as Body<'Events'>
    const events = body.events.map((event) => (event.seq === seq ? { ...event, holder: 'altered' } : event))
    await route.fulfill({ response, json: { ...body, events } })
  })
  await page.reload()
  await page.getByText(`event ${seq} does not match its hash`).waitFor()
  t.equal(await page.getByText('wrong hash').count(), 1, 'an event that was altered in transit is marked')
  await verify.click()
  await page.getByText(`The chain is broken at event ${seq}`).waitFor()
  await page.unrouteAll({ behavior: 'ignoreErrors' })

  await fixture.open(detail(name), { role: [{ prefix: 'chain/', verbs: ['lease:read', 'history:read'] }] })
  await page.getByText('requires history:read on all names').waitFor()
  t.equal(await page.getByRole('button', { name: 'Verify' }).count(), 0)
}

/** Uses its own server, so that the other scenarios keep a short history. Returns the CPU time of showing the list. */
export async function leasesAtScale(t: Test, fixture: ConsoleFixture, count = 10_000): Promise<number> {
  const cluster = new ProcessCluster(t)
  await cluster.serve('solo')
  const url = cluster.url('solo')
  const client = createClient({ endpoints: [url] })
  t.teardown(() => client.close())
  const options = { ttl: HOUR_MS, wait: HANG_MS }
  const nameOf = (index: number): string => `many/${String(index).padStart(6, '0')}`
  await (await client.acquire('quiet', options)).release()
  const raw = await RawSession.open(url, 'many')
  t.teardown(() => raw.close())
  let created = 0
  const create = async (): Promise<void> => {
    while (created < count) {
      const name = nameOf(created++)
      // The client library costs more, so it only repeats what a loaded server rejects.
      const code = await new Promise((resolve) => raw.acquire(name, 'holder', HOUR_MS, resolve))
      if (code !== OK) await client.acquire(name, options)
    }
  }
  await Promise.all(Array.from({ length: 500 }, create))
  const churn = async (_: unknown, index: number): Promise<void> => {
    const slot = { ...options, slots: 50, holder: `worker-${index}` }
    for (let round = 0; round < 40; round++) await (await client.acquire('busy', slot)).release()
    await client.acquire('busy', slot)
  }
  await Promise.all(Array.from({ length: 50 }, churn))

  const page = await fixture.open('#/leases?prefix=none', { url })
  const session = await page.context().newCDPSession(page)
  await session.send('Performance.enable', { timeDomain: 'threadTicks' })
  const cpuMs = async (): Promise<number> =>
    (await session.send('Performance.getMetrics')).metrics.find(({ name }) => name === 'TaskDuration')!.value * 1_000
  const elements = (): Promise<number> => page.locator('*').count()
  const requests: string[] = []
  page.on('request', (request) => requests.push(request.url()))
  const startMs = await cpuMs()
  await page.getByLabel('Search by prefix').fill('many/')
  await page.locator('a', { hasText: nameOf(49) }).waitFor()
  const usedMs = Math.round((await cpuMs()) - startMs)
  await session.detach()
  await page.locator('button', { hasText: 'Next page' }).click()
  await page.locator('a', { hasText: nameOf(99) }).waitFor()
  t.ok((await elements()) < 1_000, 'the page holds only one page of leases')
  await page.getByLabel('Search by prefix').fill(nameOf(count - 1))
  await page.locator('td a', { hasText: nameOf(count - 1) }).waitFor()
  const lists = new Set(requests.filter((each) => each.includes('/v1/leases')))
  t.ok(lists.size === 3 && [...lists].every((each) => each.endsWith('limit=50')), 'it requests only what it shows')

  await page.goto(`${url}/console/${detail('quiet')}`)
  await page.locator('.span.span-released').waitFor()
  const [poll] = await Promise.all([page.waitForResponse(/quiet\/history\?after=/), pollNow(page)])
  const { events, head } = (await poll.json()) as Body<'Events'>
  t.strictSame([events, new URL(poll.url()).searchParams.get('after')], [[], head], 'a poll starts at the head')

  await page.goto(`${url}/console/${detail('busy')}&range=all`)
  await page.locator('button', { hasText: 'Load older events' }).waitFor()
  for (const loaded of ['2,000', '3,000', '4,000', '4,050']) {
    await page.locator('button', { hasText: 'Load older events' }).click()
    await page.getByText(`Every loaded event (${loaded})`).waitFor()
  }
  t.equal(await page.locator('.timeline-row').count(), 50, 'each of 50 holders has a row')
  t.equal(await page.locator('.span.span-held').count(), 50)
  t.ok((await elements()) < 10_000, `2,050 grants take ${await elements()} elements`)

  const read = (index: number): Promise<unknown> =>
    client.acquire('readers', { ...options, slots: 10_000, holder: `reader-${index}` })
  for (let round = 0; round < 11; round++) await Promise.all(Array.from({ length: 100 }, (_, index) => read(index)))
  await page.goto(`${url}/console/${detail('readers')}&slots=13`)
  await page
    .locator('.lease-free', { hasText: 'unknown, at most 8,900 of 10,000. Only the oldest 1,000 of 1,100' })
    .waitFor()
  t.strictSame(await column(page, 'Slots by holder', 'Holder'), ['reader-96', 'reader-97', 'reader-98', 'reader-99'])
  await saveScreenshots(page, 'readers')
  return usedMs
}

/** The frame around the views: sign-in, routing, dialogs, hidden tabs, and outages of the member that serves the page. */
import { once } from 'node:events'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Locator, Page } from 'playwright-core'
import type { Test } from 'tap'
import { loadConsoleAssets } from '#server/member/console-assets.js'
import { serve } from '../../support/member.js'
import { HANG_MS, waitFor } from '../../support/until.js'
import { painted } from '../browser.js'
import { checkFit } from '../fit.js'
import { type ConsoleFixture, DISPLAY_NAME, MEMBERS, pollNow, signIn } from '../fixture.js'

/** Longer than the interval at which the overview polls. */
const QUIET_MS = 3_500

const banner = (page: Page): Locator => page.getByRole('alert').getByText('may be out of date')
const signInForm = (page: Page): Locator => page.getByRole('heading', { name: 'Sign in to Leasehold' })
const allIsWell = (page: Page): Locator => page.getByText('All is well')
const storedIn = (page: Page, storage: string): Promise<string> => page.evaluate(`JSON.stringify(${storage})`)

export async function credentials(t: Test, fixture: ConsoleFixture): Promise<void> {
  const { id, key, principal } = await fixture.createKey()
  await fixture.api('PUT', 'access/roles/frame-sso', { rules: [], principals: ['jwt:dana'] })
  const jwt = await fixture.signJwt('dana')
  const page = await fixture.open('#/pools', { role: 'none' })
  const urls: string[] = []
  page.on('request', (request) => urls.push(request.url()))
  page.on('framenavigated', (frame) => urls.push(frame.url()))
  const assertNotLeaked = async (secret: string): Promise<void> => {
    const places = [urls, await page.context().cookies(), await storedIn(page, 'localStorage'), await page.content()]
    t.notOk(JSON.stringify(places).includes(secret), 'it is in no URL, cookie, local storage or markup')
  }
  t.equal(await page.getByRole('alert').count(), 0, 'a first visit shows no error')
  await signIn(page, 'не ключ')
  await page.getByRole('alert').getByText('Paste it again').waitFor()
  await signIn(page, 'a-wrong-key-of-a-plausible-length-0123456789')
  await page.getByRole('alert').filter({ hasNotText: 'Paste it again' }).waitFor()
  await fixture.audit(t, page)
  await checkFit(t, page, 'sign-in')

  await signIn(page, `Bearer ${jwt} `)
  await page.getByRole('banner').getByText('jwt:dana').waitFor()
  t.equal(await page.locator('h1').innerText(), 'Pools', 'the link that was opened survives the sign-in')
  await assertNotLeaked(jwt)
  await page.getByRole('button', { name: 'Sign out' }).click()
  await signInForm(page).waitFor()
  t.equal(await storedIn(page, 'sessionStorage'), '{}', 'signing out forgets the credential')

  await signIn(page, key)
  await page.getByRole('link', { name: 'Overview' }).click()
  await page.reload()
  await page.getByRole('banner').getByText(principal).waitFor()
  await assertNotLeaked(key)
  await fixture.api('DELETE', `access/keys/${id}`)
  await pollNow(page)
  await signInForm(page).waitFor()
  t.equal(await page.getByRole('table').count(), 0, 'once the key is revoked, the data is gone')
  t.equal(await page.getByRole('alert').count(), 1, 'and the form shows why')
}

export async function navigation(t: Test, fixture: ConsoleFixture): Promise<void> {
  const page = await fixture.open('#/%E0%A4%A/constructor?name=%ZZ')
  t.equal(await page.locator('h1').innerText(), 'Page not found')
  await page.getByRole('main').getByRole('link', { name: 'overview' }).press('Enter')
  await page.locator('main:focus').waitFor()
  await page.getByRole('button', { name: 'Switch to dark mode' }).press('Enter')
  await page.reload()
  await page.locator('html[data-theme=dark] .shell').waitFor()
  await page.getByRole('button', { name: 'Switch to light mode' }).press('Enter')

  const leader = await fixture.cluster.settled(...MEMBERS)
  const target = MEMBERS.find((name) => name !== leader)!
  const button = page.getByRole('button', { name: `Make leader ${target}` })
  const dialog = page.getByRole('dialog')
  await button.press('Enter')
  await dialog.locator('input:focus').fill(leader)
  t.ok(await dialog.getByRole('button', { name: 'Make leader' }).isDisabled(), 'another name does not confirm')
  await fixture.audit(t, page)
  await page.keyboard.press('Escape')
  await dialog.waitFor({ state: 'detached' })
  t.equal(await button.and(page.locator(':focus')).count(), 1, 'the focus returns to the button')

  await button.press('Enter')
  await dialog.waitFor()
  await page.goBack()
  await dialog.waitFor({ state: 'detached' })
  await page.locator('main:focus').waitFor()
  t.equal(await page.locator('h1').innerText(), 'Page not found', 'Back closes the dialog')
  await page.goForward()
  t.equal(await page.getByText('Times in UTC').count(), 1)

  const transfer = new Promise<() => Promise<void>>((resolve) => {
    void page.route('**/v1/cluster/transfer', (route) => resolve(() => route.abort()))
  })
  await button.press('Enter')
  await dialog.getByRole('textbox').fill(target)
  await dialog.getByRole('button', { name: 'Make leader' }).click()
  const dropConnection = await transfer
  await dialog.getByRole('button', { name: 'Cancel' }).click()
  await dropConnection()
  t.match(await page.locator('.toast .notice').innerText(), /may or may not/, 'a closed dialog hides no failure')

  // Headless Chromium never hides a tab.
  const setHidden = (hidden: boolean) =>
    page.evaluate(`Object.defineProperty(document, 'hidden', { value: ${hidden}, configurable: true })
      document.dispatchEvent(new Event('visibilitychange'))`)
  await setHidden(true)
  await painted(page)
  const hiddenAt = await page.evaluate('performance.now()')
  await sleep(QUIET_MS)
  const sent = `performance.getEntriesByType('resource').filter(({ startTime }) => startTime > ${hiddenAt}).length`
  t.equal(await page.evaluate(sent), 0, 'a hidden tab sends nothing')
  await Promise.all([page.waitForResponse('**/v1/cluster'), setHidden(false)])
  // The browser lists a request only some time after its response has arrived.
  await waitFor('the tab that is shown again has sent a request', () => page.evaluate<number>(sent))
}

/** A busy browser can deliver keystrokes before the deferred effects of a new page have run. */
export async function earlyTyping(t: Test, fixture: ConsoleFixture): Promise<void> {
  const page = await fixture.open('#/runbook')
  await painted(page)
  await page.evaluate(`new MutationObserver((_, observer) => {
    const field = document.querySelector('input[aria-label="Search by prefix"]')
    if (field === null) return
    observer.disconnect()
    field.focus()
    document.execCommand('insertText', false, 'early.')
  }).observe(document.body, { childList: true, subtree: true })`)
  await page.getByRole('link', { name: 'Pools', exact: true }).click()
  const field = page.getByLabel('Search by prefix')
  await field.waitFor()
  await painted(page)
  t.equal(await page.evaluate('document.activeElement.ariaLabel'), 'Search by prefix', 'the field keeps the focus')
  if (t.equal(await field.inputValue(), 'early.', 'and the text')) await page.waitForURL(/prefix=early\./)
}

/** A dialog's `close` event is delivered some time after it has closed. */
export async function reopenedDialog(t: Test, fixture: ConsoleFixture): Promise<void> {
  const page = await fixture.open('#/overview')
  const field = page.getByRole('dialog').getByRole('textbox')
  await page.getByRole('button', { name: 'Make leader' }).first().click()
  await field.fill('typed before')
  await page.evaluate(`new Promise((done) => {
    const dialog = document.querySelector('dialog')
    dialog.addEventListener('close', () => done())
    dialog.close()
    document.querySelector('button[aria-label^="Make leader"]').click()
  })`)
  await painted(page)
  if (t.ok(await field.isVisible(), 'it opens again')) t.equal(await field.inputValue(), '', 'as a new dialog')
}

export async function timeZone(t: Test, fixture: ConsoleFixture): Promise<void> {
  const lease = await fixture.client.acquire('frame/zone', { ttl: '1h' })
  const browser = (await fixture.open('#/pools')).context().browser()!
  const page = await browser.newPage({ timezoneId: 'Asia/Kolkata' })
  t.teardown(() => page.close())
  page.setDefaultTimeout(HANG_MS)
  await page.goto(`${fixture.url}/console/#/leases?name=frame%2Fzone`)
  await signIn(page, fixture.adminKey)
  const time = page.locator('table time').first()
  const atMs = Date.parse((await time.getAttribute('datetime'))!)
  const clock = (offsetMs: number): string => new Date(atMs + offsetMs).toISOString().slice(11, 19)
  t.match(await time.innerText(), new RegExp(`${clock(19_800_000)}\\S* UTC\\+5:30$`))
  await page.getByText(/^Times in Asia/).waitFor()
  await page.getByRole('button', { name: 'UTC', exact: true }).click()
  await page.getByText('Times in UTC').waitFor()
  t.match(await time.innerText(), new RegExp(`${clock(0)}\\S* UTC$`))
  t.notMatch(await page.content(), /UTC\+/, 'no text or tooltip keeps the other zone')
  await page.reload()
  t.match(await time.innerText(), / UTC$/, 'the choice is remembered')
  await lease.release()
}

export async function filters(t: Test, fixture: ConsoleFixture): Promise<void> {
  await fixture.client.setQuota('frame/api', { bandwidths: [{ tokens: 10, perMs: 1_000 }], perKey: true })
  const page = await fixture.open('#/quotas?unknown=kept')
  const hash = (): string => new URL(page.url()).hash
  const section = (name: string): Locator => page.getByRole('navigation').getByRole('link', { name })
  const search = page.getByLabel('Search by prefix')
  await search.fill('  frame/\u00a0')
  await page.waitForURL(/prefix/)
  const filtered = '#/quotas?unknown=kept&prefix=frame%2F'
  t.equal(hash(), filtered, 'pasted spaces are trimmed')
  const openDetail = async (): Promise<void> => {
    await page.getByRole('link', { name: 'frame/api' }).first().click()
    await page.getByRole('heading', { name: 'frame/api' }).waitFor()
  }
  const ways = {
    breadcrumb: () => page.getByRole('link', { name: '← Quotas' }).click(),
    Back: () => page.goBack(),
    'the navigation bar, after a reload and another view': async () => {
      await page.reload()
      await section('Pools').click()
      await page.getByRole('heading', { name: 'Pools', level: 1 }).waitFor()
      await section('Quotas').click()
    },
  }
  for (const [way, goBack] of Object.entries(ways)) {
    await openDetail()
    await goBack()
    await page.getByRole('heading', { name: 'Quotas', level: 1 }).waitFor()
    await painted(page)
    t.strictSame([hash(), await search.inputValue()], [filtered, 'frame/'], way)
  }

  await openDetail()
  const key = page.getByRole('searchbox', { name: 'Key' })
  await Promise.all([page.waitForRequest(/\/keys\/a%20b($|\?)/), key.fill(' a b ')])
  await page.getByText('put it in double quotes').waitFor()
  await Promise.all([page.waitForRequest(/\/keys\/%20a%20b%20($|\?)/), key.fill('" a b "')])
  await page.reload()
  await key.waitFor()
  await painted(page)
  t.equal(await key.inputValue(), '" a b "', 'a link keeps the spaces of a key')
  await page.getByRole('button', { name: 'Sign out' }).click()
  await signInForm(page).waitFor()
  t.equal(await storedIn(page, 'sessionStorage'), '{}', 'signing out forgets the filters')
  await fixture.api('DELETE', 'quotas/frame%2Fapi')
}

export async function clusterName(t: Test, fixture: ConsoleFixture): Promise<void> {
  const shown = async (page: Page): Promise<string[]> => {
    await painted(page)
    return [await page.locator('header .cluster-name').innerText(), await page.title()]
  }
  const page = await fixture.open('#/leases?name=a', { role: [{ prefix: 'a', verbs: ['lease:read'] }] })
  t.strictSame(await shown(page), [DISPLAY_NAME, `${DISPLAY_NAME} · a · Leases · Leasehold`], 'without cluster:read')
  await page.getByRole('button', { name: 'Sign out' }).click()
  await signInForm(page).waitFor()
  await painted(page)
  t.equal(await page.title(), `${new URL(fixture.url).host} · Sign in · Leasehold`)
  t.notMatch(await page.content(), new RegExp(DISPLAY_NAME), 'the sign-in page does not show it')

  const unnamed = await serve({ loadConsole: loadConsoleAssets })
  t.teardown(() => unnamed.close())
  const other = await fixture.open('#/pools', { url: unnamed.url, inNewTab: true })
  t.strictSame(await shown(other), ['c0ffee', 'c0ffee · Pools · Leasehold'], 'without a name')
}

export async function root(t: Test, fixture: ConsoleFixture): Promise<void> {
  const proxy = createServer((incoming, outgoing) => {
    const { url = '', method, headers } = incoming
    if (!url.startsWith('/raw/')) return void outgoing.writeHead(404).end()
    const forwarded = request(fixture.url + url.slice('/raw'.length), { method, headers }, (response) =>
      response.pipe(outgoing.writeHead(response.statusCode!, response.headers)),
    )
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()))
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => proxy.close().closeAllConnections())
  const page = await (await fixture.open('#/pools')).context().newPage()
  for (const base of [fixture.url, `http://127.0.0.1:${(proxy.address() as AddressInfo).port}/raw`]) {
    await page.goto(`${base}/#/pools`)
    await signIn(page, ` ${fixture.adminKey} `)
    await page.getByRole('heading', { name: 'Pools', level: 1 }).waitFor()
    t.equal(page.url(), `${base}/console/#/pools`)
    t.equal((await fetch(`${base}/`)).status, 401, 'a program is not redirected')
  }
}

export async function outages(t: Test, fixture: ConsoleFixture): Promise<void> {
  const { cluster } = fixture
  const page = await fixture.open('#/overview')
  let loads = 0
  page.on('load', () => loads++)
  const expectStale = async (cause: string): Promise<void> => {
    await pollNow(page)
    await banner(page).waitFor()
    await allIsWell(page).waitFor({ state: 'detached' })
    await page.getByText('Was reachable').first().waitFor()
    t.equal(await page.getByText('Was reachable').count(), 3, `${cause}: the data stays, marked as old`)
  }
  const expectLive = async (): Promise<void> => {
    await allIsWell(page).waitFor()
    await banner(page).waitFor({ state: 'detached' })
  }
  t.teardown(async () => {
    cluster.running.get('n1')?.child.kill('SIGCONT')
    for (const name of MEMBERS) if (!cluster.running.has(name)) cluster.start(name)
    await cluster.settled(...MEMBERS)
  })
  await expectLive()

  cluster.running.get('n1')!.child.kill('SIGSTOP')
  await expectStale('frozen')
  cluster.running.get('n1')!.child.kill('SIGCONT')
  await expectLive()

  await cluster.kill('n1')
  await expectStale('killed')
  cluster.start('n1')
  await expectLive()

  await cluster.kill('n3')
  await page.getByText('n3 is unreachable. One more failure loses the quorum.').waitFor()
  t.equal(await page.getByRole('button', { name: 'Make leader n3' }).count(), 0, 'an unreachable member cannot lead')
  await cluster.kill('n2')
  await page.getByText('reaches 1 of 3 voters').waitFor()
  t.equal(loads, 0, 'the page recovered without a reload')
  await page.reload()
  t.match(
    await page.getByText('reaches 1 of 3 voters').innerText(),
    /n2 and n3 are unreachable/,
    'sign-in needs no quorum',
  )
  for (const name of ['n2', 'n3']) cluster.start(name)
  await expectLive()
}

/** The frame around the views: sign-in, routing, dialogs, hidden tabs, and outages of the member that serves the page. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Locator, Page } from 'playwright-core'
import type { Test } from 'tap'
import { painted } from '../browser.js'
import { type ConsoleFixture, MEMBERS, pollNow, signIn } from '../fixture.js'

/** Longer than the interval at which the overview polls. */
const QUIET_MS = 3_500
const LISTED_WITHIN_MS = 30_000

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
  const untilMs = performance.now() + LISTED_WITHIN_MS
  while ((await page.evaluate(sent)) === 0 && performance.now() < untilMs) await sleep(20)
  t.not(await page.evaluate(sent), 0, 'and resumes when it is shown')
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
  t.match(await page.getByText('reaches 1 of 3 voters').innerText(), /no leader/, 'sign-in needs no quorum')
  for (const name of ['n2', 'n3']) cluster.start(name)
  await expectLive()
}

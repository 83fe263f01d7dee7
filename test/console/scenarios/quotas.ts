/** The quotas view: the tree, a shared quota, a per-key quota, and their actions. */
import type { Page } from 'playwright-core'
import type { Test } from 'tap'
import { type ConsoleFixture, confirmAction } from '../fixture.js'

const HOSTILE = `<img src=x onerror=alert(1)><script>alert(1)</script> שלום/?#%&+`
const LONGEST = 'k'.repeat(255)
/** Slow enough that nothing refills during the test. */
const perDay = (tokens: number) => ({ bandwidths: [{ tokens, perMs: 86_400_000 }] })
const card = (page: Page, name: string) => page.getByRole('region', { name, exact: true })
const row = (page: Page, table: string, hasText: string) =>
  page.getByRole('table', { name: table }).getByRole('row').filter({ hasText })

export async function sharedQuotas(t: Test, fixture: ConsoleFixture): Promise<void> {
  const { client } = fixture
  const page = await fixture.open('#/quotas?prefix=q.')
  await page.getByText('No quota matches').waitFor()
  await client.setQuota('q.root', perDay(1_000))
  await client.setQuota('q.other', { ...perDay(5), shadow: true })
  await client.setQuota('q.child', { ...perDay(100), parent: 'q.root', weight: 7, guaranteedPercent: 30 })
  await client.admit('q.child', null, 100)
  await row(page, 'Quotas', 'q.child').getByText('Exhausted').waitFor()
  t.strictSame(
    await page.locator('td a').allInnerTexts(),
    ['q.other', 'q.root', 'q.child'],
    'a child follows its parent',
  )
  t.match(await row(page, 'Quotas', 'q.other').innerText(), /5\/day.*Shadow/s)
  await fixture.audit(t, page)

  await page.keyboard.press('/')
  await page.locator(':focus').fill('q.c')
  await page.waitForURL(/prefix=q\.c$/)
  await row(page, 'Quotas', 'q.other').waitFor({ state: 'hidden' })
  await page.getByRole('link', { name: 'q.root' }).press('Enter')
  await row(page, 'Children', 'q.child').getByText('Exhausted').waitFor()
  t.match(await row(page, 'Children', 'q.child').innerText(), /30%\s+7/)
  await client.admit('q.root', null, 200)
  await page.locator('.stat', { hasText: /^Spent[1-9]/ }).waitFor()

  await confirmAction(page, 'Pause', 'q.root')
  t.ok((await client.getQuota('q.child'))!.pausedMs > 0, 'the pause reaches the child')
  await page.getByText('every take is rejected').waitFor()
  await fixture.audit(t, page)
  await confirmAction(page, 'Resume', 'q.root')
  t.equal((await client.getQuota('q.root'))!.pausedMs, 0)

  const tenant = await fixture.open('#/quotas', { role: [{ prefix: 'q.child', verbs: ['quota:read'] }] })
  t.match(await row(tenant, 'Quotas', 'q.child').innerText(), 'child of q.root', 'an unreadable parent is named')
  await tenant.getByRole('link', { name: 'q.root' }).click()
  await tenant.getByText('Your roles do not allow this').waitFor()
  await page.evaluate('location.hash = "#/quotas?name=q.none"')
  await page.getByText('There is no such quota').waitFor()
}

export async function perKeyQuotas(t: Test, fixture: ConsoleFixture): Promise<void> {
  const { client } = fixture
  await client.setQuota('qk/api', { ...perDay(10), perKey: true, plans: { pro: perDay(1_000_000) } })
  await client.setKeyPlan('qk/api', 'paying', 'pro')
  const page = await fixture.open('#/quotas?name=qk%2Fapi')
  await page.getByText('No recent takes').waitFor()
  for (const key of [HOSTILE, LONGEST, 'paying']) await client.admit('qk/api', key, 10)
  await client.admit('qk/api', '..', 3)
  await row(page, 'Top keys', HOSTILE).getByText('Over default limit').waitFor()
  await row(page, 'Top keys', 'paying').getByText('Within limit').waitFor()

  const lookup = card(page, 'Look up a key')
  await page.getByRole('link', { name: HOSTILE }).press('Enter')
  await lookup.getByText(/^0 of 10$/).waitFor()
  t.equal(new URLSearchParams(page.url().split('?')[1]).get('key'), HOSTILE, 'the key is in the URL')
  await confirmAction(page, 'Reset', HOSTILE)
  t.equal((await client.getKey('qk/api', HOSTILE)).remaining, 10)
  await lookup.getByText('10 of 10').waitFor()
  await confirmAction(page, 'Block', LONGEST)
  t.ok((await client.getKey('qk/api', LONGEST)).blockedMs > 0)
  await row(page, 'Top keys', LONGEST).getByText('Blocked').waitFor()
  await fixture.audit(t, page)

  const reader = await fixture.open(`#/quotas?name=qk%2Fapi&key=${LONGEST}`, { role: 'read-only' })
  await reader.getByText('Blocked for').waitFor()
  await row(reader, 'Blocked keys', LONGEST).waitFor()
  t.equal(await reader.locator('main button').count(), 0, 'a read-only role has no actions')
  await reader.getByRole('searchbox').fill('..')
  await reader.getByText('7 of 10 tokens remain').waitFor()

  await card(page, 'Blocked keys').getByRole('button').click()
  await page.getByRole('dialog').getByRole('textbox').fill(LONGEST)
  await page.keyboard.press('Enter')
  await page.getByText('No blocked keys').waitFor()
  t.equal((await client.getKey('qk/api', LONGEST)).blockedMs, 0)
}

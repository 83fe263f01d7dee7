/** An incident: jobs are stuck, although no lease has waiters and no take is denied. They wait for tokens. */
import type { Test } from 'tap'
import { waitFor } from '../../support/until.js'
import { type ConsoleFixture, MEMBERS } from '../fixture.js'
import { saveScreenshots } from '../screenshots.js'

const [SHARED, PER_KEY] = ['wait/partner', 'wait/crawl']
const perDay = { bandwidths: [{ tokens: 1, perMs: 86_400_000 }] }

export async function jobsWaitForTokens(t: Test, fixture: ConsoleFixture): Promise<void> {
  const { client, cluster } = fixture
  await client.setQuota(SHARED, { ...perDay, initial: 0 })
  await client.setQuota(PER_KEY, { ...perDay, perKey: true })
  await cluster.applied()
  for (const key of ['slow.example', 'fine.example']) await client.admit(PER_KEY, key)
  const wait = (count: number, quota: string, options = {}) =>
    Array.from({ length: count }, () => client.quota(quota).take(1, { ...options, timeout: Infinity }))
  const jobs = Promise.allSettled([...wait(30, SHARED), ...wait(12, PER_KEY, { key: 'slow.example' })])
  await waitFor('all takes are reported', async () => {
    const text = await (await fixture.http('GET', 'quotas?order=waiting&prefix=wait/')).text()
    return [30, 12].every((takes) => text.includes(`"takes":${takes},`))
  })

  const page = await fixture.open('#/overview')
  const rows = (name: string) => page.getByRole('table', { name }).locator('tbody tr')
  await page.getByRole('region', { name: 'Throttling' }).getByRole('button', { name: 'Longest wait' }).click()
  await page.getByText('Quotas with waiting takes').waitFor()
  t.match(await rows('Throttling').filter({ hasText: SHARED }).innerText(), /None\s+30 waiting\s+longest \d/)
  await saveScreenshots(page, 'incident-waiting-overview')
  await rows('Throttling').getByRole('link', { name: SHARED }).click()
  await page.getByText(/^Longest for /).waitFor()
  t.match(await page.locator('.stat').last().innerText(), /^Waiting\s+30\s/i)
  await saveScreenshots(page, 'incident-waiting-shared')

  await page.evaluate('location.hash = "#/quotas?prefix=wait/"')
  await rows('Throttling').getByRole('link', { name: PER_KEY }).click()
  t.match(await rows('Keys with waiting takes').innerText(), /^slow\.example\s+None\s+12 waiting/)
  await rows('Keys with waiting takes').getByRole('link').click()
  await page.getByRole('region', { name: 'Look up a key' }).getByText('12 waiting').waitFor()
  await page.evaluate('scrollTo(0, 0)')
  await saveScreenshots(page, 'incident-waiting-keys')
  await fixture.audit(t, page)

  const { key } = await fixture.createKey([
    { prefix: SHARED, verbs: ['quota:read'] },
    { prefix: PER_KEY, verbs: ['quota:take'] },
    { prefix: '', verbs: ['cluster:read'] },
  ])
  await cluster.applied()
  const headers = { authorization: `Bearer ${key}` }
  const read = (resource: string) => fixture.http('GET', resource, undefined, headers)
  for (const order of ['waiting', 'throttled']) {
    const { quotas } = (await (await read(`quotas?order=${order}`)).json()) as { quotas: { name: string }[] }
    t.strictSame(
      quotas.map(({ name }) => name),
      [SHARED],
      'roles hide the other quota',
    )
  }
  for (const part of ['activity', 'top?order=waiting']) t.equal((await read(`quotas/wait%2Fcrawl/${part}`)).status, 403)
  const scrapes = MEMBERS.map(async (member) => (await fetch(`${cluster.url(member)}/metrics`, { headers })).text())
  t.strictSame(
    (await Promise.all(scrapes))
      .join('')
      .match(/(?<=^leasehold_quota_waiting_takes).* [1-9]\d*$/gm)
      ?.sort(),
    ['{quota="(other)"} 12', `{quota="${SHARED}"} 30`],
  )
  for (const quota of [SHARED, PER_KEY]) await client.deleteQuota(quota)
  await jobs
}

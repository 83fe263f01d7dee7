/** The overview on Raft, on a single server with etcd and no authentication, and for roles with fewer permissions. */
import type { Locator, Page } from 'playwright-core'
import { containing, type Test } from '#tap'
import { ProcessCluster } from '../../support/process-cluster.js'
import { EtcdCluster, etcdMissing } from '../../support/system/etcd-cluster.js'
import { type ConsoleFixture, confirmAction, MEMBERS, pollNow } from '../fixture.js'

const HOSTILE = `<img src=x onerror=alert(1)><script>alert(2)</script>\u202eשלום`.padEnd(249, 'W')

const stat = (page: Page, label: string): Locator =>
  page.locator('.stat', { has: page.getByText(label, { exact: true }) }).locator('.value')
const card = (page: Page, name: string): Locator => page.getByRole('region', { name, exact: true })

export async function healthyCluster(t: Test, fixture: ConsoleFixture): Promise<void> {
  const page = await fixture.open('')
  await card(page, 'Health').getByText('all 3 are reachable').waitFor()
  t.equal(await stat(page, 'Engine').innerText(), 'Raft')
  for (const name of MEMBERS)
    t.match(await page.getByRole('row', { name: fixture.cluster.url(name) }).innerText(), /Reachable/, name)

  const bandwidths = [{ tokens: 1, perMs: 3_600_000 }]
  await fixture.api('PUT', 'quotas/overview-api', { perKey: true, bandwidths })
  for (let takes = 0; takes < 20; takes++) await fixture.http('POST', 'quotas/overview-api/take', { key: 'acme' })
  await fixture.api('PUT', `quotas/overview-api/blocks/${encodeURIComponent(HOSTILE)}`, { durationMs: 600_000 })
  await fixture.api('PUT', 'leases/overview%2Fjob', { holder: 'host-1', ttlMs: 600_000 })
  await fixture.api('PUT', 'cluster/backup/last', {
    clusterId: (await fixture.cluster.body('n1')).clusterId,
    takenAtMs: Date.now(),
  })
  await pollNow(page)
  await stat(page, 'Last backup').getByText('ago').waitFor()
  t.not(await stat(page, 'Lease slots').innerText(), '0')
  await page.getByRole('img', { name: /Over quota: now [^ ]+ peak (?!0\/s|no data)/ }).waitFor()
  const events = card(page, 'Recent events')
  const link = events.getByRole('link', { name: 'overview/job' })
  t.equal(
    await link.getAttribute('href'),
    '#/leases?name=overview%2Fjob',
    'a new event appears, and links to its lease',
  )
  t.match(await events.innerText(), containing(HOSTILE.replace('\u202e', '\\u202e')), 'a hostile key stays text')
  await fixture.audit(t, page)

  // At least one of two transfers to other members finds that n1, which serves the page, must forward it.
  for (const to of (await fixture.cluster.settled(...MEMBERS)) === 'n2' ? ['n3', 'n2'] : ['n2', 'n3']) {
    await confirmAction(page, 'Make leader', to)
    await stat(page, 'Leader').getByText(to).waitFor()
    t.equal((await fixture.cluster.body(to)).leader, to, `${to} leads`)
  }
}

export async function limitedRoles(t: Test, fixture: ConsoleFixture): Promise<void> {
  const page = await fixture.open('#/overview', { role: 'read-only' })
  await card(page, 'Members').waitFor()
  // Toggle buttons only choose what a panel shows.
  const actions = page.getByRole('main').getByRole('button').and(page.locator(':not([aria-pressed])'))
  t.equal(await actions.count(), 0, 'a read-only role has no action')
  await page.getByText('To transfer leadership, you need cluster:operate.').waitFor()

  for (const name of ['team%2Fjob', 'secret'])
    await fixture.api('PUT', `leases/overview%2F${name}`, { holder: 'host-1', ttlMs: 600_000 })
  const role = [{ prefix: 'overview/team/', includeName: true, verbs: ['lease:read', 'history:read'] }] as const
  await fixture.open('#/overview', { role })
  await card(page, 'Recent events').getByRole('link', { name: 'overview/team/job' }).waitFor()
  t.notMatch(await page.getByRole('main').innerText(), /secret|do not allow/)
  const link = card(page, 'Your permissions').getByRole('link', { name: 'Leases' })
  t.equal(await link.getAttribute('href'), '#/leases?prefix=overview%2Fteam', 'it links to what the role may read')
  await card(page, 'Your permissions').getByText('overview/team', { exact: true }).waitFor()
  await fixture.audit(t, page)
}

export async function onEtcd(t: Test, fixture: ConsoleFixture): Promise<void> {
  const skip = etcdMissing()
  await t.test('an outage of etcd is named', { skip }, async (t) => {
    const etcd = await EtcdCluster.start({ nodes: 1 })
    t.teardown(() => etcd.close())
    const members = new ProcessCluster(t, { etcd: etcd.endpoints })
    await members.serve('e1')
    const page = await fixture.open('', { url: members.url('e1') })
    await page.getByText('e1 is serving as the only member').waitFor()
    await page.getByText('No recent events').waitFor()
    t.ok(await page.getByText('Authentication is disabled', { exact: true }).isVisible())
    t.equal(await page.getByRole('button', { name: /Sign out|Make leader/ }).count(), 0)
    t.equal(await stat(page, 'Engine').innerText(), 'etcd')
    await etcd.nodes[0]!.kill()
    await page.locator('.outage').getByText('This member cannot use etcd').waitFor()
    t.notMatch(await page.getByRole('main').innerText(), /All is well/)
  })
}

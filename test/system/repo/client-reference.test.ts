/** The client reference must name every runtime export of the public entry points, and every member of the handles. */
import { readFileSync } from 'node:fs'
import * as main from '@leasehold/client'
import * as fence from '@leasehold/client/fence'
import * as lease from '@leasehold/client/lease'
import * as ratelimit from '@leasehold/client/ratelimit'
import * as testing from '@leasehold/client/testing'
import t from '#tap'

const PAGE = readFileSync(new URL('../../../../docs/reference/node.md', import.meta.url), 'utf8')

/** Returns the names that do not begin a code span in `text`, alone or after `client.`. */
const missingFrom = (text: string, names: readonly string[]): string[] =>
  names.filter((name) => !new RegExp(`\`(?:client\\.)?${name}[\`(]`).test(text))

/** The text from a heading to the next one. */
const section = (heading: string): string => PAGE.split(/^#+ /m).find((text) => text.startsWith(`${heading}\n`)) ?? ''

/** Fields, getters and methods, including inherited ones. */
function membersOf(value: object): string[] {
  if (value === Object.prototype) return []
  const own = Object.getOwnPropertyNames(value).filter((name) => name !== 'constructor')
  return [...own, ...membersOf(Object.getPrototypeOf(value))]
}

t.test('a name counts only as a whole code span or call', async (t) => {
  t.same(missingFrom('`takeAll(items)`, `client.ready()`, peek', ['take', 'takeAll', 'ready', 'peek']), [
    'take',
    'peek',
  ])
})

t.test('the reference names every runtime export', async (t) => {
  for (const [name, entryPoint] of Object.entries({ main, lease, fence, ratelimit, testing }))
    t.same(missingFrom(PAGE, Object.keys(entryPoint)), [], name)
})

t.test('the reference names every public member of the client and its handles', async (t) => {
  await using cluster = await testing.createTestCluster()
  const client = cluster.client()
  await cluster.until(client.setPool('p'))
  await cluster.until(client.setQuota('q', { bandwidths: [{ tokens: 1, perMs: 1_000 }], perKey: true }))
  const handles: readonly (readonly [heading: string, handle: object])[] = [
    ['Lease handle', await cluster.until(client.acquire('a'))],
    ['Several leases', await cluster.until(client.acquireAll(['b']))],
    ['Quota handle', client.quota('q')],
    ['Quota handle', await cluster.until(client.quota('q').reserve(1, { key: 'k' }))],
    ['Pool handle', client.pool('p')],
    ['Worker handle', await cluster.until(client.pool('p').join('w'))],
  ]
  t.same(missingFrom(PAGE, membersOf(client)), [], 'Client')
  for (const [heading, handle] of handles) {
    // `Quota.reopen` is only for `client.quota()` to call.
    const members = membersOf(handle).filter((name) => name !== 'reopen')
    t.same(missingFrom(section(heading), members), [], handle.constructor.name)
  }
})

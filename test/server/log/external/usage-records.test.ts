/** Every record of usage survives a backup and its restore, and an import into etcd. */
import type { Client } from '@leasehold/client'
import type { ChainedEvent } from '@leasehold/protocol'
import t from '#tap'
import { beforeImport, IMPORT, outcomeOf } from './support/import.js'
import type { Member } from './support/member.js'
import { restoredFrom } from './support/restore.js'

const DAY_MS = 86_400_000
const SPEC = { perKey: true, allowances: ['100/month'], plans: { pro: { allowances: ['900/month'] } } } as const
const NONE = { used: 0, reserved: 0, cleared: 0, clearedReserved: 0, billable: 0 }

/** Returns a reservation that a reset and a change of plan have followed. The date is January 1. */
async function writeRecords(client: Client) {
  for (const name of ['api', 'pruned']) {
    await client.setQuota(name, SPEC)
    await client.quota(name).take(10, { key: 'acme' })
  }
  const reservation = await client.quota('api').reserve(30, { key: 'acme' })
  await client.resetKey('api', 'acme')
  for (const name of ['api', 'pruned']) {
    await client.setKeyPlan(name, 'acme', 'pro')
    await client.quota(name).reserve(200, { key: 'acme' })
    await client.setKeyAnchor(name, 'acme', 5)
  }
  await client.grantTokens('api', 'acme', 7)
  await client.deleteQuota('pruned', { keepUsage: true })
  return reservation
}

async function readRecords(client: Client) {
  const events: ChainedEvent[] = []
  for await (const page of client.history()) events.push(...page.events)
  const of = async (name: string) => ({
    usage: (await client.listUsage(name)).usage,
    assignments: (await client.listAssignments(name)).assignments,
  })
  return { api: await of('api'), pruned: await of('pruned'), events }
}

/** The rows also have what no reply shows, such as the drop time of leftovers. */
function rowsOf({ machine }: Member): Map<string, readonly unknown[]> {
  const rows = new Map<string, readonly unknown[]>()
  for (const table of machine.tables.filter(({ name }) => ['usage', 'calendar', 'anchors', 'leftovers'].includes(name)))
    for (const [key, row] of table.rows()) rows.set(`${table.name}/${key}`, table.encode(row))
  return rows
}

for (const way of ['a restore', 'a restore into etcd', 'an import'] as const) {
  t.test(way, async (t) => {
    const { cluster, server } = await beforeImport(t)
    cluster.serving = {}
    await outcomeOf(server, null)
    const successor = way === 'a restore' ? server : cluster.add()
    let client = cluster.client({ timeout: '1m' })
    const reservation = await cluster.until(writeRecords(client))
    const before = await cluster.until(readRecords(client))
    const pro = { ...NONE, plan: 'pro', used: 200, reserved: 200 }
    t.strictSame(before.api.usage[0]!.plans, [
      { ...NONE, plan: null, cleared: 40, clearedReserved: 30, billable: 10 },
      pro,
    ])
    t.strictSame(before.pruned.usage[0]!.plans, [{ ...NONE, plan: null, used: 10, billable: 10 }, pro])
    t.strictSame(before.pruned.assignments, [{ key: 'acme', plan: 'pro', anchor: 5 }])
    t.strictSame(
      before.events.flatMap(({ change }) => change?.kind ?? []),
      ['reset', 'plan', 'anchor', 'plan', 'anchor', 'grant', 'kept'],
    )

    const rows = rowsOf(server)
    t.ok(rows.has('leftovers/pruned'))

    const disk = way === 'an import' ? server.disk : await restoredFrom(server, server.name)
    await server.stop()
    server.disk = disk
    t.equal(await outcomeOf(server, way === 'a restore' ? null : way === 'an import' ? IMPORT : {}), 'serves')
    if (successor !== server) {
      // This member has only what is in etcd.
      t.equal(await outcomeOf(successor, {}), 'serves')
      await cluster.settled()
      await server.stop()
      await cluster.settled()
    }
    // A restore creates another cluster, which the old client and its reservation cannot use.
    if (way !== 'an import') client = cluster.client({ timeout: '1m' }, [successor])
    t.strictSame(await cluster.until(readRecords(client)), before)
    t.strictSame(rowsOf(successor), rows)

    if (way === 'an import') await cluster.until(reservation.settle(25))
    const cleared =
      way === 'an import' ? { cleared: 35, billable: 35 } : { cleared: 40, clearedReserved: 30, billable: 10 }
    successor.clock.shiftWall(32 * DAY_MS)
    await cluster.advance(5_000)
    const [january] = (await cluster.until(client.listUsage('api', { window: 'previous' }))).usage
    t.strictSame(january?.plans, [{ ...NONE, plan: null, ...cleared }, pro], 'the ended month')
    await cluster.until(client.setQuota('pruned', SPEC))
    for (const name of ['api', 'pruned']) {
      await cluster.until(client.quota(name).take(1, { key: 'acme' }))
      const month = { startMs: Date.UTC(2026, 1, 1), endMs: Date.UTC(2026, 1, 5), plan: 'pro' }
      t.match((await cluster.until(client.listUsage(name))).usage, [month], `${name}: the new anchor skips no renewal`)
    }
  })
}

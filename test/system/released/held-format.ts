/** With `--hold-format`, this version writes only what the release of that format wrote, so a rollback stays open. */
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { createClient } from '@leasehold/client'
import { backupChunks } from '#server/storage/restore/backup.js'
import { CHUNK, ChunkReader } from '#server/storage/snapshot/chunks.js'
import t, { type Test } from '#tap'
import { inProcess, scratch } from '../../support/process.js'
import { HANG_MS } from '../../support/until.js'
import { membersServingAt, servingAt, servingAtMidMonth } from './clock.js'
import { enableAccess, runPools, useKeys } from './format3-workload.js'
import { useControls } from './format4-workload.js'
import { METERED, take, useAllowances, useFormat5Changes } from './format5-workload.js'
import { useFormat6Changes, waitWithKeptRecord } from './format6-workload.js'
import { attempts, jobPath, startBackoffs } from './format7-outcomes.js'
import { useFormat7Changes } from './format7-workload.js'
import { assertIntact, assertSameState, ReleasedData } from './released-data.js'
import { RELEASES } from './releases.js'
import { shapesIn } from './shapes.js'
import { ADMIN_KEY, DAY_MS, request, runWorkload, untilFormat } from './workload.js'

const NAMES = ['n1', 'n2', 'n3']
const cli = (url: string, ...args: string[]) =>
  inProcess([...args, '--timeout', '2m'], { LEASEHOLD_URL: url, LEASEHOLD_CREDENTIAL: ADMIN_KEY })

const archivedShapes = new Map<string, Set<string>>()

/** The shapes in these directories that neither the release nor an earlier one wrote. */
async function unreleasedShapes(t: Test, released: ReleasedData, directories: readonly string[]): Promise<string[]> {
  const shapes = await shapesIn(directories)
  for (const { format } of RELEASES.filter(({ format }) => format <= released.format)) {
    for (const name of format === released.format ? ['stopped', 'killed', ...NAMES] : ['killed']) {
      const archive = `${format}/${name}`
      const known = archivedShapes.get(archive) ?? (await shapesIn([new ReleasedData(format).unpack(name, scratch(t))]))
      archivedShapes.set(archive, known)
      for (const shape of known) shapes.delete(shape)
    }
  }
  return [...shapes]
}

/** The header of a backup and the kinds of its chunks that a reader may not skip. */
async function requiredParts(file: string): Promise<string[]> {
  const [reader, parts] = [new ChunkReader(), new Set<string>()]
  for await (const chunk of backupChunks(createReadStream(file))) {
    const { version, kind, payload } = reader.open(chunk)
    if (kind < CHUNK.optional)
      parts.add(`chunk ${kind} of version ${version}: ${kind === CHUNK.rows ? 'rows' : payload.length}`)
  }
  return [...parts]
}

/** Sends what would write the commands and rows of format 6. */
async function tryFormat6(t: Test, url: string, format: number): Promise<void> {
  const authorization = `Bearer ${ADMIN_KEY}`
  const headers = { authorization, 'leasehold-sequence': '0123456789abcdef:2:2' }
  const response = await fetch(`${url}/v1/leases/early/cancel`, { method: 'POST', headers })
  t.match([await response.json(), response.headers.get('leasehold-format')], [{ code: 'UPGRADE_PENDING' }, `${format}`])
  await using client = createClient({ endpoints: [url], credential: ADMIN_KEY, timeout: HANG_MS })
  const held = await client.acquire('early', { ttl: DAY_MS })
  const waiting = client.withLease('early', { wait: '1h' }, () => {})
  for (let count = 0; count < 80; count++) await client.withLease('short', {}, () => {})
  await Promise.all([held.release(), waiting])
  t.ok(client.stats().refusals.INVALID_ARGUMENT, 'the client asked to keep the record of its wait')
}

/** Does what format 6 records in more detail. Each call needs its own key. */
async function useUsageRecords(url: string, key: string): Promise<void> {
  await using client = createClient({ endpoints: [url], credential: ADMIN_KEY, timeout: HANG_MS })
  const { takenAtMs, estimate } = await request(url, 'POST', `${METERED}/take`, { key, cost: 20, estimate: true })
  const reservation = await client.quota('metered').reserve(10, { key })
  await client.resetKey('metered', key)
  await client.setKeyPlan('metered', key, 'pro')
  await take(url, key, 5)
  await request(url, 'POST', `${METERED}/settle`, { key, reserved: 20, actual: 21, takenAtMs, estimate }, key)
  await reservation.settle(12)
  await client.setKeyAnchor('metered', key, 5)
  await client.setQuota(key, { perKey: true, allowances: ['10/month'] })
  await client.admit(key, key)
  await client.setKeyAnchor(key, key, 5)
  await client.setQuota(key, { bandwidths: ['10/s'], allowances: [] })
}

for (const { format } of RELEASES) {
  t.test(`a new server that holds format ${format} stores the release's workload as the release did`, async (t) => {
    const released = new ReleasedData(format)
    const [dataPath, file] = [join(scratch(t), 'data'), join(scratch(t), 'backup')]
    const server = await servingAtMidMonth(t, { dataPath, holdFormat: format })
    const { url } = server
    if (format >= 3) await enableAccess(url).then(() => useKeys(url))
    if (format >= 4) await runPools(url).then(() => useControls(url))
    if (format >= 5) await useAllowances(url).then(() => useFormat5Changes(url))
    if (format >= 6) await useFormat6Changes(url)
    else if (format >= 4) await tryFormat6(t, url, format)
    if (format >= 7) await useFormat7Changes(url).then(() => startBackoffs(url))
    await using _waiter = format >= 6 ? await waitWithKeptRecord(url) : null
    await runWorkload(url, 0)
    const backup = await cli(url, 'backup', file)
    t.equal(backup.code, 0)
    if (format < 4) {
      t.match(backup.err, /not recorded it: that needs format 4/)
      t.notMatch((await server.request(ADMIN_KEY, 'GET /metrics')).text, /^leasehold_backup_age/m)
    }
    await server.stop()
    t.strictSame(await requiredParts(file), await requiredParts(released.backup))
    t.strictSame(await unreleasedShapes(t, released, [dataPath]), [])
  })
}

t.test(
  'a server of 0.4.0 that is upgraded with a hold records nothing new about usage until it is removed',
  async (t) => {
    const released = new ReleasedData(5)
    const dataPath = released.unpack('killed', scratch(t))
    const run = async (hold: { holdFormat?: number }, work: (url: string) => Promise<void>): Promise<string[]> => {
      const server = await servingAt(t, released.dateMs(), { dataPath, ...hold })
      await work(server.url)
      await server.stop()
      return unreleasedShapes(t, released, [dataPath])
    }

    const held = await run({ holdFormat: 5 }, async (url) => {
      await useUsageRecords(url, 'held')
      await t.rejects(request(url, 'POST', `${METERED}/keys/held/reset?only=month`), /UPGRADE_PENDING/)
      await t.rejects(request(url, 'DELETE', `${METERED}?keepUsage=true`), /UPGRADE_PENDING/)
      const month = { used: 8, reserved: 0, cleared: 0 }
      t.match(await request(url, 'GET', `${METERED}/keys?per=month&key=held`), { usage: [month] })
      await request(url, 'PUT', '/v1/quotas/held', { perKey: true, allowances: [{ tokens: 10, per: 'month' }] })
      const { remaining, anchor } = await request(url, 'GET', '/v1/quotas/held/keys/held')
      t.strictSame([remaining, anchor], [10, undefined], 'erased')
    })
    // 0.4.0 writes these too for this workload, but its archived data has none.
    const unarchived = [
      ...[
        'command 7 with 28 fields',
        'command 33 with 9 fields',
        'command 42 with 20 fields',
        'command 44 with 9 fields',
      ],
      ...['row of clusterevents with 6 fields', 'row of quotas with 28 fields'],
    ]
    t.strictSame(
      held.filter((shape) => !unarchived.includes(shape)),
      [],
    )

    const lifted = await run({}, async (url) => {
      await untilFormat(url, 6)
      await useUsageRecords(url, 'lifted')
    })
    for (const shape of [
      'row of usage with details',
      'row of takes with an estimate',
      'row of calendar with 11 fields',
      'row of anchors with 2 fields',
      'row of leftovers with 1 fields',
    ])
      t.ok(lifted.includes(shape), `the comparison detects a ${shape}`, { lifted })
    t.match(lifted.join('\n'), /^record . of version 3, readable from 2$/m, 'and the details of events')
  },
)

t.test('a server of 0.5.0 that is upgraded with a hold records no outcomes until it is removed', async (t) => {
  const released = new ReleasedData(6)
  const dataPath = released.unpack('killed', scratch(t))
  const run = async (hold: { holdFormat?: number }): Promise<string[]> => {
    const server = await servingAt(t, released.dateMs(), { dataPath, ...hold })
    await untilFormat(server.url, hold.holdFormat ?? 7)
    await using client = createClient({ endpoints: [server.url], credential: ADMIN_KEY, timeout: HANG_MS })
    const failing = client.runOnce(`job-${hold.holdFormat}`, { atLeast: '100ms' }, () =>
      Promise.reject(new TypeError('no')),
    )
    await t.rejects(failing, TypeError)
    await client.close()
    await server.stop()
    return unreleasedShapes(t, released, [dataPath])
  }
  // 0.5.0 writes this row too after a restart, but its archived data has none.
  t.strictSame(await run({ holdFormat: 6 }), ['row of clusterevents with 6 fields'])
  t.match((await run({})).join('\n'), /^row of outcomes/m, 'the comparison detects a record')
})

t.test('a server of 0.6.0 that is upgraded with a hold continues its work without storing anything new', async (t) => {
  const released = new ReleasedData(7)
  const dataPath = released.unpack('killed', scratch(t))
  const server = await servingAt(t, released.dateMs(), { dataPath, holdFormat: 7 })
  await assertIntact(t, server.url, 7, released.seen.killed)
  const daemon = { holder: 'h', record: 'job', daemon: true }
  await t.rejects(request(server.url, 'PUT', '/v1/leases/daemon', daemon), /INVALID_ARGUMENT/)
  const delayed = { holder: 'h', ...attempts(2), retryDelayMs: 1 }
  await t.rejects(request(server.url, 'PUT', '/v1/leases/delayed', delayed), /UPGRADE_PENDING/)
  await request(server.url, 'DELETE', jobPath('windows/succeeded'))
  await server.stop()
  // 0.6.0 writes these too for the same requests, but its archived data has none.
  const unarchived = ['command 42 with 7 fields', 'command 43 with 21 fields', 'row of clusterevents with 6 fields']
  const shapes = await unreleasedShapes(t, released, [dataPath])
  t.strictSame(
    shapes.filter((shape) => !unarchived.includes(shape)),
    [],
  )

  const lifted = await servingAt(t, released.dateMs(), { dataPath })
  await untilFormat(lifted.url, 8)
  await request(lifted.url, 'PUT', '/v1/leases/daemon', daemon)
  await lifted.stop()
  t.ok(
    (await unreleasedShapes(t, released, [dataPath])).includes('row of outcomes with runs'),
    'the comparison detects runs',
  )
})

t.test('members of 0.2.0 that are upgraded with a hold write nothing new until it is removed', async (t) => {
  const released = new ReleasedData(3)
  const directories = released.unpackMembers(t, NAMES)
  const run = async (hold: { holdFormat?: number }, work: (url: string) => Promise<void>): Promise<string[]> => {
    const members = await membersServingAt(t, released.dateMs(), directories, hold)
    await work(members[1]!.url)
    await Promise.all(members.map((member) => member.stop()))
    return unreleasedShapes(t, released, Object.values(directories))
  }

  const held = await run({ holdFormat: 3 }, async (url) => {
    await assertSameState(t, url, released.seen.members)
    await request(url, 'PUT', '/v1/leases/held', { holder: 'h', ttlMs: DAY_MS })
    await request(url, 'POST', '/v1/quotas/mail/take', { cost: 1 })
    await request(url, 'POST', '/v1/quotas/customers/take', { key: 'acme', cost: 1 })
    for (const pool of ['ingest', 'state']) {
      await request(url, 'PUT', `/v1/pools/${pool}/workers/w30`, { zone: 'zone-0', ttlMs: DAY_MS })
      await request(url, 'DELETE', `/v1/pools/${pool}/workers/w5`)
    }
    await request(url, 'PUT', '/v1/pools/state/shards/another')
    await t.rejects(request(url, 'PUT', '/v1/leases/shared', { holder: 'h', slots: 2 }), /--hold-format on n1, n2, n3/)
    t.match(await cli(url, 'backup', join(scratch(t), 'backup')), { code: 0 })
    t.match(await cli(url, 'status'), { out: /format +3 \(held by --hold-format on n1, n2, n3\)/ })
  })
  t.same(held, [])

  const lifted = await run({}, async (url) => {
    await request(url, 'PUT', '/v1/leases/held2', { holder: 'h' })
    await request(url, 'PUT', '/v1/leases/shared', { holder: 'h', slots: 2 })
  })
  t.ok(
    lifted.some((shape) => shape.startsWith('row of meta')),
    'the comparison detects format 4',
  )
})

/**
 * Measures the bytes that each operation takes in a real etcd, and compares them with the manual's sizing table. The
 * client sends a fixed number of operations together and waits for them, so the batches do not depend on the machine.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '@leasehold/client'
import { Keys } from '#server/log/external/keys.js'
import t from '#tap'
import { HANG_MS } from '../../../../support/until.js'
import { connect, Deployment, put, startEtcd, WITH_ETCD } from './deployment.js'

const MANUAL = readFileSync(new URL('../../../../../../docs/appendix/etcd.md', import.meta.url), 'utf8')
const KEYS = new Keys('/leasehold/prod/')
/** etcd commits its database, and so updates its size, every 100 ms. */
const COMMIT_INTERVAL_MS = 120

/** The figure in the table's row that starts with `row`. */
function documentedBytes(row: string): number {
  const line = MANUAL.split('\n').find((text) => text.startsWith(`| ${row}`))
  return Number(/\| ([\d,]+) bytes \|$/.exec(line ?? '')?.[1]?.replace(',', ''))
}

t.test('operations stay within the sizes that the manual gives', WITH_ETCD, async (t) => {
  const etcd = await startEtcd(t)
  const direct = connect(t, { endpoints: etcd.endpoints })
  const deployment = new Deployment(t, etcd, '--etcd-prefix', KEYS.prefix)
  await deployment.serve('n1')
  const client = createClient({ endpoints: [deployment.url('n1')], name: 'billing-worker-12345', timeout: HANG_MS })
  t.teardown(() => client.close())
  await client.setQuota('api/per-customer', { perKey: true, allowances: ['1000000/month'] })

  /** Deletes the log first, as a later snapshot would, because each deletion takes space too. */
  const read = async (): Promise<{ bytes: number; revision: number }> => {
    const { revision } = await direct.transact({ success: [{ kind: 'delete', ...KEYS.log }] })
    // The size includes pages that the last commits replaced, until further commits release them.
    for (let commits = 0; commits < 3; commits++) await put(direct, '/other').then(() => sleep(COMMIT_INTERVAL_MS))
    return { bytes: (await direct.size()).usedBytes, revision }
  }
  let last = await read()
  const check = async (row: string, rounds: number, together: number, run: (n: number) => Promise<unknown>) => {
    for (let round = 0; round < rounds; round++)
      await Promise.all(Array.from({ length: together }, (_, at) => run(round * together + at)))
    const [before, after, count] = [last, await read(), rounds * together]
    last = after
    const [bytes, documented] = [Math.round((after.bytes - before.bytes) / count), documentedBytes(row)]
    const batch = (count / (after.revision - before.revision - 4)).toFixed(1)
    t.ok(documented / 2 < bytes && bytes <= documented, `${row}: ${bytes} of ${documented} bytes, ${batch} per write`)
  }

  const take = (n: number) => client.admit('api/per-customer', `customer-${10_000 + (n % 1_000)}`, 1)
  await check('Take, alone', 400, 1, take)
  await check('Take, 10 together', 100, 10, take)
  await check('Take, 100 together', 30, 100, take)
  const acquire = (n: number) =>
    client.acquire(`billing/invoice-${10_000 + n}`, { holder: 'billing-worker-12345', ttl: '1h' })
  await check('Lock cycle', 200, 1, async (n) => (await acquire(n)).release())
  const lease = await acquire(0)
  await check('Renewal', 400, 1, () => lease.renew())
})

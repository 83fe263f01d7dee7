/** Released libraries read a history in which newer clients have recorded outcomes. */
import { createClient, type LeaseEvent } from '@leasehold/client'
import { HANG_MS, waitFor } from '../../support/until.js'
import { program } from './clients.js'

program('0.1.0', 'history and watch of a job with an outcome', async (t, { client, url }) => {
  const changes = client.watch({ prefix: 'recorded' })
  const granted = changes.next()
  await waitFor('the watch has started', () => changes.cursor)
  await using newer = createClient({ endpoints: [url], timeout: HANG_MS })
  const fail = () => Promise.reject(new TypeError('no'))
  await t.rejects(newer.runOnce('recorded', { atLeast: '1h' }, fail), TypeError)
  await granted
  t.match((await changes.next()).value as LeaseEvent, { type: 'released' })

  const endOf = async (reader: typeof client) => {
    for await (const { events } of reader.history({ prefix: 'recorded' })) return events[1]
    return undefined
  }
  const [seen, recorded] = [await endOf(client), await endOf(newer)]
  t.strictSame(recorded?.outcome, { result: 'failed', error: 'TypeError' })
  t.match(seen, { type: 'released', hash: recorded?.hash })
  await t.rejects(client.acquire('recorded', { wait: 0 }), { code: 'LEASE_HELD' })
})

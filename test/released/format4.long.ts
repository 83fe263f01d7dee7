/** Data that 0.3.0 wrote (write.ts) opens intact, including its slots, pauses, blocks, cordons and expiring keys. */
import { join } from 'node:path'
import t from '#tap'
import { inProcess, scratch, serving } from '../support/process.js'
import { assertSameFormat4State, assertUsable, type Format4Data, ReleasedData, UNUSED_KEYS } from './released-data.js'
import { request } from './workload.js'

t.setTimeout(120_000)

const released = new ReleasedData<Format4Data>(4)
const { seen } = released

for (const which of ['stopped', 'killed'] as const) {
  t.test(`a server that was ${which}`, async (t) => {
    const { url } = await serving(t, released.unpack(which, scratch(t)))
    await assertSameFormat4State(t, url, seen[which])
    await assertUsable(t, url, seen[which])
  })
}

t.test('a restored backup', async (t) => {
  const data = join(scratch(t), 'data')
  const restored = await inProcess(['restore', released.backup, '--data', data])
  t.equal(restored.code, 0, restored.err)
  const { url } = await serving(t, data)
  const { clusterId } = await request(url, 'GET', '/v1/cluster')
  const events = seen.stopped.events.map((event) => ({ ...event, cursor: `${clusterId}.${event.seq}` }))
  await assertSameFormat4State(t, url, { ...seen.stopped, events, remaining: UNUSED_KEYS })
})

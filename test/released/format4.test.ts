/** Data that 0.3.0 wrote (write.ts) opens intact, including its slots, pauses, blocks, cordons and expiring keys. */
import t from '#tap'
import { scratch, serving } from '../support/process.js'
import { assertSameFormat4State, assertUsable, type Format4Data, ReleasedData } from './released-data.js'

const released = new ReleasedData<Format4Data>(4)
const { seen } = released

for (const which of ['stopped', 'killed'] as const) {
  t.test(`a server that was ${which}`, async (t) => {
    const { url } = await serving(t, released.unpack(which, scratch(t)), [], released.clock(t))
    await assertSameFormat4State(t, url, seen[which])
    await assertUsable(t, url, seen[which])
  })
}

t.test('a restored backup', async (t) => {
  const { url, expected } = await released.restore(t)
  await assertSameFormat4State(t, url, expected)
})

/** Data that 0.4.0 wrote (write.ts) opens intact, including the usage of its allowances, and its windows still end. */
import t from '#tap'
import { scratch, serving } from '../support/process.js'
import { monthlyUsage, TIERS, take } from './format5-workload.js'
import {
  assertSameFormat5State,
  assertUsable,
  DECEMBER_USAGE,
  type Format5Data,
  ReleasedData,
} from './released-data.js'
import { DAY_MS, request } from './workload.js'

const released = new ReleasedData<Format5Data>(5)
const { seen } = released

for (const which of ['stopped', 'killed'] as const) {
  t.test(`a server that was ${which}`, async (t) => {
    const { url } = await serving(t, released.unpack(which, scratch(t)), [], released.clock(t))
    await assertSameFormat5State(t, url, seen[which])
    await request(url, 'DELETE', `${TIERS}/keys/acme`)
    t.match(await request(url, 'GET', `${TIERS}/keys/acme`), { remaining: 40 }, 'usage from before a change of plan')
    await assertUsable(t, url, seen[which])
  })
}

t.test('a restored backup', async (t) => {
  const { url, expected } = await released.restore(t)
  await assertSameFormat5State(t, url, expected)
})

t.test('a server that starts in the next month can still invoice the last one', async (t) => {
  const { url } = await serving(t, released.unpack('killed', scratch(t)), [], released.clock(t, 35 * DAY_MS))
  t.match(await take(url, 'acme', 1), { remaining: 4_999 }, 'the plan remains')
  t.match(await take(url, 'globex', 1), { remaining: 99 }, 'the grant has expired')
  t.same(await monthlyUsage(url, 'previous'), DECEMBER_USAGE)
})

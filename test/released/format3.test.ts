/** Data that 0.2.0 wrote (write.ts) opens intact, including its pools, per-key usage, API keys and roles. */
import { join } from 'node:path'
import t from 'tap'
import { inProcess, scratch, serving } from '../cli/support/process.js'
import { type Format3State, format3StateAt } from './format3-workload.js'
import { assertSameFormat3State, assertSameState, assertUsable, ReleasedData } from './released-data.js'
import { type State, stateAt } from './workload.js'

t.setTimeout(120_000)

const released = new ReleasedData<State & Format3State>(3)
const { seen } = released

for (const which of ['stopped', 'killed'] as const) {
  t.test(`a server that was ${which}`, async (t) => {
    const { url } = await serving(t, released.unpack(which, scratch(t)))
    await assertSameState(t, url, seen[which])
    await assertSameFormat3State(t, url, seen[which])
    await assertUsable(t, url, seen[which])
  })
}

t.test('a restored backup', async (t) => {
  const data = join(scratch(t), 'data')
  const restored = await inProcess(['restore', released.backup, '--data', data])
  t.equal(restored.code, 0, restored.err)
  const { url } = await serving(t, data)
  const { leases, quotas } = await stateAt(url)
  t.same(leases, seen.stopped.leases)
  t.same(quotas, seen.stopped.quotas)
  t.same((await format3StateAt(url)).replicated, seen.stopped.replicated)
})

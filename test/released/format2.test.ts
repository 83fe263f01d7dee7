/** Data that 0.1.0 wrote (write.ts) opens with every lease, quota and event intact, and remains usable. */
import { join } from 'node:path'
import t from '#tap'
import { inProcess, scratch, serving } from '../support/process.js'
import { assertAuthCanBeEnabled, assertSameState, assertUsable, ReleasedData } from './released-data.js'
import { stateAt } from './workload.js'

const released = new ReleasedData(2)
const { seen } = released

for (const which of ['stopped', 'killed'] as const) {
  t.test(`a server that was ${which}`, async (t) => {
    const { url } = await serving(t, released.unpack(which, scratch(t)))
    await assertSameState(t, url, seen[which])
    await assertUsable(t, url, seen[which])
    await assertAuthCanBeEnabled(t, url, seen[which])
  })
}

t.test('a restored backup', async (t) => {
  const data = join(scratch(t), 'data')
  const restored = await inProcess(['restore', released.backup, '--data', data])
  t.equal(restored.code, 0, restored.err)
  t.match(restored.out, /taken after its last history event/)
  const verify = ['backup', '--verify', released.backup]
  t.match(await inProcess(verify), { code: 0, out: /format +2\n.*\ntaken +after its last history event/ })
  t.match(await inProcess([...verify, '--record', '--url', 'http://127.0.0.1:1']), {
    code: 1,
    err: /before 0.3.0 cannot be recorded/,
  })
  const { url } = await serving(t, data)
  const { leases, quotas } = await stateAt(url)
  t.same(leases, seen.stopped.leases)
  t.same(quotas, seen.stopped.quotas)
})

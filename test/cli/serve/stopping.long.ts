import t from 'tap'
import { stopUnderLoad } from '../support/stopping.js'

t.setTimeout(300_000)

t.test('told to stop under load, a server ends within 5 s', async (t) => {
  const tookMs = await stopUnderLoad(t)
  t.ok(tookMs < 5_000, `${tookMs} ms`)
})

import t from '#tap'
import { stopUnderLoad } from '../support/stopping.js'

t.test('a server under load exits within 5 s of SIGTERM', async (t) => {
  const tookMs = await stopUnderLoad(t)
  t.ok(tookMs < 5_000, `${tookMs} ms`)
})

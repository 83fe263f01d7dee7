import t from '#tap'
import { limitThroughPause } from '../support/limiter-paused.js'

t.test('the limit holds again within 10 s of a long pause', async (t) => {
  const tookMs = await limitThroughPause(t, 30_000)
  t.ok(tookMs < 10_000, `${tookMs} ms`)
})

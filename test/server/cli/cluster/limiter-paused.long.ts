import t from '#tap'
import { limitThroughPause } from '../support/limiter-paused.js'

t.test('whenUnavailable decides requests while the server is paused, and the limit holds again afterward', (t) =>
  limitThroughPause(t, 2_000),
)

import t from '#tap'
import { CONNECTIONS, skip, TURNS, traceServer } from './trace-server.js'

t.test('every reply follows a sync that began after its request', { skip }, async (t) => {
  const { replies, syncs, violations } = await traceServer([])
  t.equal(replies, CONNECTIONS * TURNS * 3, 'all replies were seen')
  t.ok(syncs > TURNS)
  t.same(violations, [])
})

/** `whoami` needs no quorum, because the console cannot load without it. */
import t from '#tap'
import { serve } from '../../../support/member.js'

t.test('it responds while a read barrier is still pending, as with a long election timeout', async (t) => {
  const { app, replica, close } = await serve({ limits: { whoamiBarrierMs: 1 } })
  t.teardown(close)
  replica.readBarrier = () => new Promise(() => {})
  t.match((await app.inject('/v1/access/whoami')).json(), { access: 'off', cluster: { id: 'c0ffee' } })
})

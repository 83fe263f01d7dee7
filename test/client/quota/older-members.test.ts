/** What the client sends to members that predate allowances. */
import { checkQuotaSpec, decodeRequest, OK, OP, OPERATIONS } from '@leasehold/protocol'
import t from '#tap'
import { failure } from '../support/assertions.js'
import { FakeWorld } from '../support/fake.js'

t.test('an older member gets no field or operation that it does not know', async (t) => {
  const world = new FakeWorld()
  const client = world.client()
  const until = <T>(promise: Promise<T>) => world.time.until(promise, 60_000)
  world.answer = (request) => (request.op === OP.take ? [OK, 2, 8, 10, 1_000, 'key'] : world.obliging(request))

  await until(client.setQuota('q', { perKey: true, bandwidths: ['10/s'], allowances: [], timeZone: 'UTC' }))
  const { spec } = decodeRequest(OPERATIONS.quotaSet, world.got(OP.quotaSet)[0]!.fields)
  t.strictSame(spec, checkQuotaSpec({ perKey: true, bandwidths: ['10/s'] }))
  const reservation = await until(client.quota('q').reserve(2, { key: 'k', plan: 'pro' }))
  await until(reservation.settle(1))
  t.equal(world.got(OP.keyChange)[0]!.fields.length, 4)

  const sent = world.received.length
  for (const request of [
    () => client.setQuota('q', { perKey: true, allowances: ['1/month'] }),
    () => client.setQuota('q', { perKey: true, bandwidths: ['1/s'], timeZone: 'Europe/Berlin' }),
    () => client.grantTokens('q', 'k', 1),
    () => client.setKeyAnchor('q', 'k', 2),
    () => client.listUsage('q'),
  ]) {
    const { code, executed } = await until(failure(request()))
    t.strictSame([code, executed], ['UPGRADE_PENDING', 'no'])
  }
  t.equal(world.received.length, sent)
  await until(client.close())
})

/** The permissions of a partition group's workers. */
import t from '#tap'
import { AccessFixture } from './fixture.js'

t.test('a worker needs lease:hold on both names, and fails at once without it, even as a standby', async (t) => {
  const fixture = await AccessFixture.withAuth(t)
  const runWorker = async (principal: string, ...rules: string[]): Promise<void> => {
    const { key } = await fixture.key(principal, ...rules)
    await fixture.client({ credential: key }).partitions('orders', { count: 1 }, () => 'stop')
  }
  await t.resolves(runWorker('both', 'lease:hold=orders'))
  const owner = { holder: 'owner', ttlMs: 600_000, slots: 1_000, meta: '{"count":1}' }
  await fixture.asAdmin('PUT /v1/leases/orders%2Fworkers', owner)
  await t.rejects(runWorker('first', 'lease:hold=other'), { code: 'FORBIDDEN' })
  await t.rejects(runWorker('second', 'lease:hold=orders/workers', 'lease:read'), {
    code: 'FORBIDDEN',
    message: 'second lacks lease hold on orders',
  })
})

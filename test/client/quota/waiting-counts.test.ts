/** A member's count of the takes that wait inside a client follows them as they start, are canceled and are served. */
import t from '#tap'
import { Fleet } from '../../server/quota/fleet.js'

for (const [name, options, staleMs] of [
  ['a shared quota', {}, 1_200],
  ['a key', { key: 'k' }, 1_500],
  ['a key, with upTo', { key: 'k', upTo: true }, 1_500],
] as const)
  t.test(`takes that wait for ${name}`, async (t) => {
    const fleet = await Fleet.of(1)
    const { quotas } = fleet.cluster.members[0]!.services.intake
    const waitingAfter = async (ms: number): Promise<number> => {
      await fleet.run(ms)
      return [...quotas.waiting('q')].reduce((sum, { takes }) => sum + takes, 0)
    }
    const setRate = (perMs: number) => fleet.set('q', { perKey: 'key' in options, bandwidths: [{ tokens: 2, perMs }] })
    await setRate(3_600_000)
    const quota = fleet.client().quota('q')
    const take = (signal?: AbortSignal) =>
      quota.take(2, { ...options, timeout: Number.POSITIVE_INFINITY, signal }).catch(() => {})
    await fleet.until(take())
    const controller = new AbortController()
    const kept = Array.from({ length: 10 }, () => take())
    t.equal(await waitingAfter(150), 10)
    for (let n = 0; n < 20; n++) void take(controller.signal)
    t.equal(await waitingAfter(staleMs), 30)
    t.equal(await waitingAfter(10_000), 30)
    controller.abort()
    t.equal(await waitingAfter(staleMs), 10)
    await setRate(10)
    await fleet.until(Promise.all(kept))
    t.equal(await waitingAfter(10), 0)
  })

/** Released clients that predate allowances can use a quota that has some, and never erase them. */
import { createClient } from '@leasehold/client'
import { ALLOWANCE_FORMAT } from '@leasehold/protocol'
import t from '#tap'
import { HANG_MS } from '../support/until.js'
import { releasedLibrary } from './clients.js'
import { servingAtMidMonth } from './clock.js'
import { RELEASES } from './releases.js'

for (const release of RELEASES.filter(({ format }) => format < ALLOWANCE_FORMAT)) {
  t.test(`the client of ${release.version}`, async (t) => {
    const options = { endpoints: [(await servingAtMidMonth(t)).url], timeout: HANG_MS }
    const [current, released] = [createClient(options), releasedLibrary(release).createClient(options)]
    t.teardown(async () => {
      await Promise.all([current.close(), released.close()])
    })
    const stored = async (name: string) => {
      const { allowances, timeZone, bandwidths, plans } = (await current.getQuota(name))!
      return { allowances, timeZone, bandwidths, plans }
    }
    const readAndWrite = async (quota: string) => {
      const { name, version, available, outstanding, pausedMs, ...spec } = (await released.getQuota(quota))!
      await released.setQuota(quota, spec)
    }

    await current.setQuota('q', { perKey: true, allowances: ['10/month'], timeZone: 'Europe/Berlin' })
    const spec = await stored('q')
    t.equal((await released.listQuotas()).quotas.length, 1)
    await readAndWrite('q')
    t.strictSame(await stored('q'), spec, 'writing back what was read changes nothing')

    t.match(await released.admit('q', 'k', 7), { admitted: true, remaining: 3, limit: 10 })
    const denial = await released.admit('q', 'k', 4)
    t.match(denial, { admitted: false, remaining: 3, limit: 10 })
    t.notOk('reason' in denial)

    const bandwidths = [{ tokens: 100, perMs: 60_000, burst: 100 }]
    await released.setQuota('q', { perKey: true, bandwidths })
    t.strictSame(await stored('q'), { ...spec, bandwidths }, 'setQuota at startup keeps allowances and the time zone')
    t.notOk('reason' in (await released.admit('q', 'k', 4)))
    // 0.1.0 has neither reservations nor plans.
    if (!('setKeyPlan' in (released as object))) return

    await (await released.quota('q').reserve(3, { key: 'k' })).settle(1)
    t.match(await released.getKey('q', 'k'), { remaining: 2, limit: 10 })
    await current.setQuota('p', { perKey: true, bandwidths, plans: { pro: { allowances: ['50/month'] } } })
    const planned = await stored('p')
    await readAndWrite('p')
    t.strictSame(await stored('p'), planned)
    await released.setQuota('p', { perKey: true, bandwidths, plans: { pro: { bandwidths } } })
    t.strictSame((await stored('p')).plans, { pro: { ...planned.plans.pro, bandwidths } })
    t.match(await released.admit('p', 'k', 51, { plan: 'pro' }), { admitted: false, limit: 50 })
  })
}

/**
 * Checks a released client against a server of this checkout whose quotas have allowances. Usage, with built checkouts
 * of releases: `node test/dist/released/allowances.js CHECKOUT...`.
 */
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { createClient } from '@leasehold/client'
import t from '#tap'
import { scratch, serving } from '../support/process.js'

const checkouts = process.argv.slice(2)
if (checkouts.length === 0) throw new Error('usage: allowances.js CHECKOUT...')

for (const checkout of checkouts) {
  t.test(`the client in ${checkout}`, { timeout: 300_000 }, async (t) => {
    const library = await import(pathToFileURL(join(resolve(checkout), 'client/dist/index.js')).href)
    const served = await serving(t, scratch(t))
    const options = { endpoints: [served.url], timeout: '30s' } as const
    const [current, released] = [createClient(options), (library.createClient as typeof createClient)(options)]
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

/**
 * Released clients that predate allowances can use a quota that has some, and never erase them. Released programs can
 * read usage and events that have details which they do not know.
 */
import { createHash } from 'node:crypto'
import { type Client, createClient } from '@leasehold/client'
import {
  ALLOWANCE_FORMAT,
  type ChainedEvent,
  type ChainVerifier,
  type EventBody,
  SETTING_HISTORY_FORMAT,
  SUBSCRIPTION_FORMAT,
  USAGE_RECORD_FORMAT,
} from '@leasehold/protocol'
import t from '#tap'
import { HANG_MS } from '../../support/until.js'
import { releasedLibrary, releasedModule } from './clients.js'
import { servingAtMidMonth } from './clock.js'
import { RELEASES, releasesSince } from './releases.js'
import { request } from './workload.js'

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

t.test('usage by plan, and events with details', async (t) => {
  const { url } = await servingAtMidMonth(t)
  const options = { endpoints: [url], timeout: HANG_MS }
  const current = createClient(options)
  const released = RELEASES.map((release) => releasedLibrary(release).createClient(options))
  t.teardown(async () => {
    await Promise.all([current, ...released].map((client) => client.close()))
  })
  const after = String((await request(url, 'GET', '/v1/history')).head)
  const watched = async (client: Client): Promise<ChainedEvent[]> => {
    const events: ChainedEvent[] = []
    for await (const { cursor, ...event } of client.watch({ after })) {
      events.push(event)
      if (event.type === 'quotaDeleted') break
    }
    return events
  }
  const watches = Promise.all([current, ...released].map(watched))
  const stream = await fetch(`${url}/v1/watch`)

  await current.setQuota('q', {
    perKey: true,
    allowances: ['100/month'],
    plans: { pro: { allowances: ['900/month'] } },
  })
  await current.quota('q').reserve(30, { key: 'acme' })
  await current.resetKey('q', 'acme')
  await current.admit('q', 'acme', 4)
  await current.setKeyPlan('q', 'acme', 'pro')
  await current.quota('q').reserve(200, { key: 'acme' })
  await current.grantTokens('q', 'acme', 7)
  await current.setKeyAnchor('q', 'acme', 5)
  const billed = (await current.listUsage('q')).usage[0]!
  const { billable, ...listed } = billed
  const detailed = { ...listed, plans: listed.plans.map(({ billable, ...part }) => part) }
  const { reserved, cleared, clearedReserved, plans, ...row } = detailed
  t.strictSame([row.used, reserved, cleared, clearedReserved, plans.length], [204, 200, 30, 30, 2])
  for (const [at, client] of released.entries()) {
    const { format } = RELEASES[at]!
    if (format < ALLOWANCE_FORMAT) continue
    const known = format < USAGE_RECORD_FORMAT ? row : format < SUBSCRIPTION_FORMAT ? detailed : billed
    t.strictSame((await client.listUsage('q')).usage, [known])
    t.match(await client.getKey('q', 'acme'), { remaining: 703, limit: 907 })
  }
  await released[0]!.deleteQuota('q')

  const changes = [
    undefined,
    { kind: 'reset', tokens: { month: 30 } },
    { kind: 'plan', from: null, to: 'pro' },
    { kind: 'grant', tokens: { month: 7 } },
    { kind: 'anchor', from: null, to: 5 },
    { kind: 'erased', usage: 1, plans: 1, anchors: 1 },
  ]
  const changesOf = (events: readonly Pick<EventBody, 'change'>[]) => events.map(({ change }) => change)
  const seen = await watches
  t.strictSame(changesOf(seen[0]!), changes)
  t.match(seen[0]![0], { settings: { omitted: 0 } })
  for (const [at, client] of [current, ...released].entries()) {
    const version = RELEASES[at - 1]?.version ?? 'this version'
    const knows = (format: number) => at === 0 || RELEASES[at - 1]!.format >= format
    const expected = seen[0]!.map(({ change, settings, ...event }) => ({
      ...event,
      ...(change && knows(USAGE_RECORD_FORMAT) && { change }),
      ...(settings && knows(SETTING_HISTORY_FORMAT) && { settings }),
    }))
    t.strictSame(seen[at], expected, `the watch of ${version}`)
    t.strictSame((await client.history().next()).value?.events, expected, `the history of ${version}`)
  }

  let text = ''
  for await (const chunk of stream.body!.pipeThrough(new TextDecoderStream())) {
    text += chunk
    if (/quotaDeleted.*\n\n/s.test(text)) break
  }
  const events = (await request(url, 'GET', '/v1/history')).events as EventBody[]
  t.strictSame(changesOf(events), changes)
  t.strictSame(
    [...text.matchAll(/^data: (.*)$/gm)].map(([, json]) => JSON.parse(json!)),
    events,
    'a watch over HTTP',
  )

  for (const { version, format } of releasesSince('0.4.0')) {
    const Verifier = releasedModule<{ ChainVerifier: typeof ChainVerifier }>(format, 'verifier.cjs').ChainVerifier
    const verifier = new Verifier((previous, event) =>
      createHash('sha256').update(previous, 'hex').update(event).digest('hex'),
    )
    for (const event of events) verifier.add(event)
    t.strictSame([verifier.events, verifier.broken], [changes.length, null], `history --verify of ${version}`)
  }
})

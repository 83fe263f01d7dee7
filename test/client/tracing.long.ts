/** The events that spans are made from, and the async context of events and callbacks, in simulated time. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { OP } from '@leasehold/protocol'
import t, { type Test } from '#tap'
import { claim, failure } from './support/assertions.js'
import { error, FakeWorld } from './support/fake.js'

type Recorded = Record<string, unknown>

/** Records the channels' events, each with the name of the caller in whose context it arrived. */
function record(t: Test, ...channels: string[]) {
  const storage = new AsyncLocalStorage<string>()
  const events: Recorded[] = []
  const listen = (event: unknown) => void events.push({ ...(event as object), caller: storage.getStore() })
  for (const name of channels) subscribe(`leasehold:${name}`, listen)
  t.teardown(() => {
    for (const name of channels) unsubscribe(`leasehold:${name}`, listen)
    storage.disable()
  })
  return { storage, events }
}

t.test('retries, results, aborts and timeouts are published in the context of their request', async (t) => {
  const { storage, events } = record(t, 'request', 'retry', 'connection')
  const world = new FakeWorld()
  const client = world.client()
  world.answer = (request) => {
    if (request.op !== OP.acquire) return null
    return request.attempt === 1 ? error('OVERLOADED', 'busy', 0) : world.obliging(request)
  }
  const stop = new AbortController()
  const calls = [
    storage.run('a', () => client.acquire('a')),
    storage.run('b', () => failure(client.get('b', { signal: stop.signal }))),
    storage.run('c', () => failure(client.get('c', { timeout: 100 }))),
  ]
  storage.run('other', () => stop.abort())
  await storage.run('other', () => world.time.until(Promise.all(calls)))
  t.same(events.map(({ caller, state, outcome, reason }) => `${caller} ${state ?? outcome ?? reason}`).sort(), [
    'a OVERLOADED',
    'a ok',
    'b ABORTED',
    'c UNREACHABLE',
    'undefined open',
  ])
  await world.time.until(client.close())
})

claim('an acquire is one event that includes its wait, and a loss belongs to the acquirer', async (t, cluster) => {
  const { storage, events } = record(t, 'acquire', 'lease')
  const client = cluster.client()
  const first = await cluster.until(storage.run('a', () => client.acquire('n', { ttl: '2s' })))
  let lostIn: string | undefined
  storage.run('a', () => first.lostSignal().addEventListener('abort', () => (lostIn = storage.getStore())))
  await cluster.until(storage.run('b', () => client.tryAcquire('n')))
  const second = await cluster.until(storage.run('c', () => client.acquire('n', { wait: '1m' })))
  await cluster.until(storage.run('d', () => second.release()))
  t.match(events, [
    { caller: 'a', state: 'held' },
    { caller: 'a', name: 'n', outcome: 'ok', token: first.token },
    { caller: 'b', name: 'n', outcome: 'LEASE_HELD', error: { code: 'LEASE_HELD' } },
    { caller: 'a', state: 'expired' },
    { caller: 'c', state: 'held' },
    { caller: 'c', outcome: 'ok', token: second.token },
    { caller: 'd', state: 'released' },
  ])
  t.same([lostIn, Math.round((events[5]!.durationMs as number) / 1_000)], ['a', 2])
})

claim('the renewals of renewFor, and the abort at its limit, belong to the work', async (t, cluster) => {
  const { storage, events } = record(t, 'request')
  const client = cluster.client()
  let abortedIn: string | undefined
  const work = async (_: unknown, signal: AbortSignal) => {
    signal.addEventListener('abort', () => (abortedIn = storage.getStore()))
    await once(signal, 'abort')
  }
  const held = storage.run('a', () => client.withLease('n', { ttl: '1s', renewFor: '2s' }, work))
  await cluster.until(held.catch(() => {}))
  const renewals = events.filter(({ request }) => request === 'renew')
  t.same([new Set(renewals.map(({ caller }) => caller)), abortedIn], [new Set(['a']), 'a'])
})

claim('every kind of take is one event in the context of its caller', async (t, cluster) => {
  const client = cluster.client()
  const bandwidths = [{ tokens: 2, perMs: 4_000 }]
  await cluster.until(client.setQuota('shared', { bandwidths }))
  await cluster.until(client.setQuota('keyed', { bandwidths, perKey: true }))
  const { storage, events } = record(t, 'take')
  const [shared, keyed] = [client.quota('shared'), client.quota('keyed')]
  const as = (caller: string, take: () => unknown) => cluster.until(storage.run(caller, async () => take()))
  await as('a', () => shared.take(2))
  shared.giveBack(2)
  await as('b', () => shared.tryTake())
  await as('c', () => shared.take())
  await as('d', () => shared.take(2, { timeout: '1m' }))
  await as('e', () => t.throws(() => shared.tryTake(0)))
  await as('f', () => keyed.reserve(2, { key: 'k' }))
  await as('g', () => client.admit('keyed', 'k'))
  await as('h', () => failure(keyed.take(1, { key: 'k', timeout: 100 })))
  const waiting = ['i', 'j'].map((caller) => storage.run(caller, () => keyed.take(1, { key: 'k', timeout: '1m' })))
  await cluster.until(Promise.all(waiting))
  await as('k', () => client.takeAll([{ quota: 'keyed', key: 'other' }]))
  t.match(events, [
    { caller: 'a', method: 'take', quota: 'shared', tokens: 2, outcome: 'ok', how: 'exact' },
    { caller: 'b', method: 'tryTake', outcome: 'ok', how: 'exact', durationMs: 0 },
    { caller: 'c', method: 'take', outcome: 'ok', durationMs: 0 },
    { caller: 'd', method: 'take', outcome: 'ok' },
    { caller: 'e', outcome: 'INVALID_ARGUMENT', error: Error },
    { caller: 'f', method: 'reserve', quota: 'keyed', key: 'k', outcome: 'ok' },
    { caller: 'g', method: 'admit', key: 'k', outcome: 'denied', reason: 'empty' },
    { caller: 'h', method: 'take', key: 'k', outcome: 'QUOTA_EXCEEDED', error: Error },
    { caller: 'i', outcome: 'ok', how: 'key' },
    { caller: 'j', outcome: 'ok', how: 'key' },
    { caller: 'k', method: 'takeAll', quota: 'keyed', outcome: 'ok' },
  ])
  t.same(
    [3, 8, 9].map((at) => Math.round((events[at]!.durationMs as number) / 1_000)),
    [4, 2, 4],
  )
})

claim("a pool's callbacks run in the context that registered them", async (t, cluster) => {
  const { storage } = record(t)
  const client = cluster.client()
  await cluster.until(client.setPool('p', { settleMs: 0 }))
  const pool = client.pool('p')
  const seen = new Set<string>()
  const note = (what: string) => () => void seen.add(`${what} ${storage.getStore()}`)
  const hang = () => new Promise<never>(() => {})
  storage.run('a', () => pool.onChange(note('change')))
  const serving = storage.run('b', () =>
    failure(pool.serve('w', hang, { ttl: '1s', drainTimeout: 0, onError: note('error') })),
  )
  const call = (_: unknown, { signal }: { signal: AbortSignal }) => {
    signal.addEventListener('abort', note('timeout'))
    return hang()
  }
  await cluster.until(storage.run('c', () => failure(pool.route('t', call, { attemptTimeout: '2s' }))))
  await cluster.until(Promise.all([serving, client.close()]))
  t.same([...seen].sort(), ['change a', 'error b', 'timeout c'])
})

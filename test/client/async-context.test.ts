/** Listeners and callbacks that one request triggers never run in its async context if they belong to another. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { EventEmitter } from 'node:events'
import { rateLimitMiddleware } from '@leasehold/client/ratelimit'
import { claim } from './support/assertions.js'

const storage = new AsyncLocalStorage<string>()

/** `listen(what, signal)` resolves when the signal aborts, and records the context in which it did. */
function recorder() {
  const seen: Record<string, string> = {}
  const listen = (what: string, signal: AbortSignal) =>
    new Promise<void>((resolve) => {
      signal.addEventListener('abort', () => {
        seen[what] = storage.getStore() ?? 'none'
        resolve()
      })
    })
  return { seen, listen }
}

claim('the loss of a lease that requests share reaches none of them in the context of another', async (t, cluster) => {
  const { seen, listen } = recorder()
  const client = cluster.client()
  const lease = await cluster.until(storage.run('acquirer', () => client.acquire('n')))
  const runs = [
    storage.run('a', () => lease.run((signal) => listen('a', signal))),
    storage.run('b', () => lease.run((signal) => listen('b', signal))),
    storage.run('c', () => lease.run((signal) => listen('c', signal), { renewFor: '1m' })),
  ]
  await cluster.until(Promise.all([...runs, storage.run('other', () => lease.release())]))
  t.strictSame(seen, { a: 'none', b: 'none', c: 'c' })
})

claim("a loss signal that one caller has aborts in that caller's context", async (t, cluster) => {
  const { seen, listen } = recorder()
  const group = await cluster.until(storage.run('acquirer', () => cluster.client().acquireAll(['m', 'n'])))
  void storage.run('a', () => listen('lease', group.leases[0]!.lostSignal()))
  void storage.run('b', () => listen('group', group.lostSignal()))
  await cluster.until(storage.run('other', () => group.release()))
  t.strictSame(seen, { lease: 'a', group: 'b' })
})

claim("an abort is not forwarded in the aborter's context", async (t, cluster) => {
  const { seen, listen } = recorder()
  const client = cluster.client()
  await cluster.until(client.setPool('p', { settleMs: 0 }))
  const pool = client.pool('p')
  await cluster.until(pool.join('w'))
  const shutdown = new AbortController()
  const options = { signal: shutdown.signal }
  const health = (signal: AbortSignal) => listen('health', signal)
  const calls = [
    storage.run('a', () => client.withLease('n', options, (_, signal) => listen('withLease', signal))),
    storage.run('b', () => pool.route('t', (_, { signal }) => listen('route', signal), options)),
    // Like a response, the result keeps the link to the caller's signal from being collected.
    storage.run('c', () => pool.route('t', (_, { signal }) => ({ ended: listen('streaming', signal) }), options)),
    storage.run('d', () => pool.serve('x', () => 'idle', { ...options, health })),
  ]
  const settled = Promise.allSettled(calls)
  await cluster.advance(1_000)
  storage.run('other', () => shutdown.abort())
  await cluster.until(settled)
  t.strictSame([seen.withLease, seen.health, seen.streaming], ['a', 'd', 'none'])
  t.ok(['b', 'none'].includes(seen.route!), `route: ${seen.route}`)
})

claim('a store that a subscriber enters does not reach later events', async (t, cluster) => {
  const seen: unknown[] = []
  const listen = (): void => {
    seen.push(storage.getStore())
    storage.enterWith('subscriber')
  }
  subscribe('leasehold:connection', listen)
  t.teardown(() => unsubscribe('leasehold:connection', listen))
  await cluster.until(cluster.client().get('n'))
  await cluster.until(cluster.client().get('n'))
  t.strictSame(seen, [undefined, undefined])
})

claim("a rate limiter's count runs in the context of its request, whoever ends the response", async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('q', { bandwidths: [{ tokens: 10, perMs: 1_000 }], perKey: true }))
  const seen: unknown[] = []
  const limit = rateLimitMiddleware(client, 'q', { key: () => 'k', count: () => seen.push(storage.getStore()) > 0 })
  const response = Object.assign(new EventEmitter(), { statusCode: 200, setHeader() {}, end() {} })
  await cluster.until(new Promise((next) => storage.run('a', () => limit({ headers: {} }, response, next))))
  storage.run('other', () => response.emit('finish'))
  t.strictSame(seen, ['a'])
})

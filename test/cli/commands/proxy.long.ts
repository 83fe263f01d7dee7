/** Waits and watches against a real server, behind a proxy that closes idle connections. */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { LIMITS } from '@leasehold/protocol'
import t from '#tap'
import { listenOnFreePort } from '../../support/listen.js'
import { inProcess, scratch, serving } from '../../support/process.js'

const IDLE_MS = 800

t.test('waiters keep their places, and a watch misses nothing', async (t) => {
  const server = await serving(t, scratch(t))
  let cuts = 0
  const proxy = createServer((client) => {
    const member = connect(Number(new URL(server.url).port), '127.0.0.1')
    client.pipe(member).pipe(client)
    for (const [one, other] of [
      [client, member],
      [member, client],
    ] as const)
      one.on('error', () => {}).on('close', () => other.destroy())
    client.setTimeout(IDLE_MS, () => {
      cuts++
      client.destroy()
    })
  })
  const proxyPort = await listenOnFreePort(t, proxy)
  const proxied = `http://127.0.0.1:${proxyPort}`
  const json = async (url: string, ...args: string[]) =>
    JSON.parse((await inProcess([...args, '--json', '--url', url])).out)
  const queued = async (count: number) => {
    while ((await json(server.url, 'lease', 'get', 'n')).waiters !== count) await sleep(20)
  }
  const release = ({ token }: { token: number }) => json(server.url, 'lease', 'release', 'n', '--token', String(token))
  const held = await json(server.url, 'lease', 'acquire', 'n', '--ttl', '1m')
  const first = json(proxied, 'lease', 'acquire', 'n', '--wait', '1m', '--holder', 'first')
  await queued(1)
  const second = inProcess([
    'lease',
    'acquire',
    'n',
    '--wait',
    '1m',
    '--holder',
    'second',
    '--json',
    '--url',
    server.url,
  ])
  await queued(2)
  const watched = json(proxied, 'watch', 'n', '--count', '1')
  await sleep(LIMITS.lostWaiterKeptMs + 2 * IDLE_MS)
  t.ok(cuts >= 4, `${cuts} connections were cut`)
  // Offers skip a waiter that is disconnected at that moment, so this one must come right after a reconnect.
  await once(proxy, 'connection')
  await sleep(IDLE_MS / 4)
  await release(held)
  const granted = await first
  t.match(granted, { holder: 'first', token: held.token + 1 })
  t.match(await watched, { event: { type: 'released', token: held.token } })
  await release(granted)
  t.match(JSON.parse((await second).out), { holder: 'second', token: held.token + 2 })
})

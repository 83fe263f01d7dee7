/** Waits and watches against a real server, behind a proxy that closes idle connections. */

import { connect, createServer } from 'node:net'
import { LIMITS } from '@leasehold/protocol'
import t from '#tap'
import { listenOnFreePort } from '../../../support/listen.js'
import { inProcess, passClusterTime, scratch, serving } from '../../../support/process.js'
import { waitFor } from '../../../support/until.js'

const IDLE_MS = 800

t.test('waiters keep their places, and a watch misses nothing', async (t) => {
  const server = await serving(t, scratch(t))
  let cutting = true
  let cuts = 0
  let streams = 0
  const proxy = createServer((client) => {
    const member = connect(Number(new URL(server.url).port), '127.0.0.1')
    client.pipe(member).pipe(client)
    for (const [one, other] of [
      [client, member],
      [member, client],
    ] as const)
      one.on('error', () => {}).on('close', () => other.destroy())
    member.on('data', (chunk) => {
      if (chunk.includes('text/event-stream')) streams++
    })
    client.setTimeout(IDLE_MS, () => {
      if (!cutting) return
      cuts++
      client.destroy()
    })
  })
  const proxyPort = await listenOnFreePort(t, proxy)
  const proxied = `http://127.0.0.1:${proxyPort}`
  const json = async (url: string, ...args: string[]) =>
    JSON.parse((await inProcess([...args, '--json', '--url', url])).out)
  const queued = (count: number) =>
    waitFor(`${count} are waiting`, async () => (await json(server.url, 'lease', 'get', 'n')).waiters === count)
  const release = ({ token }: { token: number }) => json(server.url, 'lease', 'release', 'n', '--token', String(token))
  const held = await json(server.url, 'lease', 'acquire', 'n', '--ttl', '1h')
  const first = json(proxied, 'lease', 'acquire', 'n', '--ttl', '1h', '--wait', '1h', '--holder', 'first')
  await queued(1)
  const second = inProcess([
    'lease',
    'acquire',
    'n',
    '--wait',
    '1h',
    '--holder',
    'second',
    '--json',
    '--url',
    server.url,
  ])
  await queued(2)
  const watched = json(proxied, 'watch', 'n', '--count', '1')
  await passClusterTime(server, LIMITS.lostWaiterKeptMs + 2 * IDLE_MS)
  await waitFor('the watch has resumed after several cuts', () => cuts >= 4 && streams >= 2)
  // Offers skip a disconnected waiter. After this long without a cut, it has either reconnected or lost its place.
  cutting = false
  await passClusterTime(server, LIMITS.lostWaiterKeptMs)
  await release(held)
  const granted = await first
  t.match(granted, { holder: 'first', token: held.token + 1 })
  t.match(await watched, { event: { type: 'released', token: held.token } })
  await release(granted)
  t.match(JSON.parse((await second).out), { holder: 'second', token: held.token + 2 })
})

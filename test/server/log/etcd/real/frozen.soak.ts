/** One URL that leads to several etcd nodes, of which one freezes. A frozen node keeps its sockets open. */
import './pinned-etcd.js'
import { createServer, connect as dial } from 'node:net'
import t, { type Test } from '#tap'
import { listenOnFreePort } from '../../../../support/listen.js'
import { connect, put, startEtcd, WITH_ETCD } from './deployment.js'

/** A TCP proxy to one etcd, whose connections can stop passing data as if their node had frozen. */
async function startProxy(t: Test, target: string) {
  const { hostname, port } = new URL(target)
  const connections: { freeze(): void; thaw(): void; closed: Promise<unknown> }[] = []
  const proxy = { url: '', connections, freezesNew: false }
  const server = createServer((front) => {
    const back = dial(Number(port), hostname)
    for (const socket of [front, back]) socket.on('error', () => {}).unref()
    const closed = new Promise((resolve) => front.once('close', resolve)).then(() => back.destroy())
    front.pipe(back)
    if (!proxy.freezesNew) back.pipe(front)
    connections.push({ freeze: () => back.unpipe(front), thaw: () => back.pipe(front), closed })
  })
  const proxyPort = await listenOnFreePort(t, server)
  proxy.url = `http://127.0.0.1:${proxyPort}`
  return proxy
}

t.test('after a silence, calls use a new connection to the only endpoint', WITH_ETCD, async (t) => {
  const proxy = await startProxy(t, (await startEtcd(t)).endpoints[0]!)
  const client = connect(t, { endpoints: [proxy.url], timeoutMs: 60_000 })
  await put(client, 'before')
  const frozen = proxy.connections[0]!
  frozen.freeze()
  const stuck = put(client, 'stuck')
  client.switchEndpoint()
  t.equal((await put(client, 'after')).succeeded, true)
  frozen.thaw()
  t.equal((await stuck).succeeded, true, 'the call in flight continues')
  await frozen.closed
  await put(client, 'later')
  t.equal(proxy.connections.length, 2, 'the old connection is closed, and the new one is kept')
})

for (const count of [1, 2])
  t.test(
    `if etcd was only slow, the connection that answers first is kept: ${count} endpoints`,
    WITH_ETCD,
    async (t) => {
      const target = (await startEtcd(t)).endpoints[0]!
      const proxies = [await startProxy(t, target), await startProxy(t, target)].slice(0, count)
      const client = connect(t, { endpoints: proxies.map(({ url }) => url), timeoutMs: 60_000 })
      await put(client, 'before')
      const slow = proxies[0]!.connections[0]!
      slow.freeze()
      for (const proxy of proxies) proxy.freezesNew = true
      const first = put(client, 'slow')
      client.switchEndpoint()
      const second = put(client, 'resent')
      slow.thaw()
      await first
      t.equal((await put(client, 'next')).succeeded, true)
      for (const { connections } of proxies) for (const one of connections) if (one !== slow) one.thaw()
      await second
    },
  )

/** The gRPC client beside a foreign etcd: in the list, behind a proxy and behind a name. Also a move of a real etcd. */
import './pinned-etcd.js'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { type AddressInfo, connect as connectTcp, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import type { GrpcEtcd } from '#server/log/etcd/index.js'
import { ForeignEtcdError } from '#server/ports/index.js'
import t, { type Test } from '#tap'
import { inProcess } from '../../../../support/process.js'
import {
  connect,
  DEFAULT_TIMEOUT,
  Deployment,
  enableAuth,
  etcdctl,
  eventually,
  failureOf,
  PASSWORD,
  put,
  saveSnapshot,
  startEtcd,
  USER,
  WITH_ETCD,
} from './deployment.js'

const KEY = '/leasehold/key'
const read = (client: GrpcEtcd) => client.transact({ success: [{ kind: 'get', key: KEY }] })

/** A TCP load balancer that takes `targets` in turn. */
async function balance(t: Test, targets: readonly string[], host = '127.0.0.1', port = 0) {
  const sockets = new Set<Socket>()
  let count = 0
  const server = createServer((socket) => {
    const target = new URL(balancer.targets[count++ % balancer.targets.length]!)
    const upstream = connectTcp(Number(target.port), target.hostname)
    for (const [from, to] of [
      [socket, upstream],
      [upstream, socket],
    ] as const) {
      sockets.add(from)
      from
        .on('error', () => {})
        .on('close', () => to.destroy())
        .pipe(to)
    }
  })
  await once(server.listen(port, host), 'listening')
  const bound = (server.address() as AddressInfo).port
  const cut = (): Promise<unknown> => {
    const open = [...sockets].filter(({ destroyed }) => !destroyed)
    return Promise.all(open.map((socket) => once(socket.end(), 'close').catch(() => {})))
  }
  const balancer = { url: `http://${host}:${bound}`, port: bound, targets, cut }
  t.teardown(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return balancer
}

async function surveyedIds(client: GrpcEtcd, connections: number): Promise<string[]> {
  const ids = new Set<string>()
  await client.survey({ success: [] }, connections, (answer) =>
    ids.add('result' in answer ? answer.result.clusterId : ''),
  )
  return [...ids].sort()
}

t.test('a pinned client writes nothing to another etcd, and a survey finds both', WITH_ETCD, async (t) => {
  const [own, stray] = (await Promise.all([startEtcd(t), startEtcd(t)])).map(({ endpoints }) => endpoints[0]!) as [
    string,
    string,
  ]
  const atStray = connect(t, { endpoints: [stray] })
  await put(atStray, KEY)
  const before = await read(atStray)
  const { clusterId } = await read(connect(t, { endpoints: [own] }))
  const proxy = await balance(t, [stray, own])
  for (const endpoints of [[stray, own], [proxy.url]])
    for (const call of [(client: GrpcEtcd) => put(client, KEY), (client: GrpcEtcd) => client.compact(2), read]) {
      const client = connect(t, { endpoints })
      client.pin(clusterId)
      t.type(await failureOf(call(client)), ForeignEtcdError)
      t.equal((await put(client, KEY)).clusterId, clusterId, 'the next connection is used')
    }

  const client = connect(t, { endpoints: [proxy.url] })
  client.pin(clusterId)
  proxy.targets = [own]
  await put(client, KEY)
  proxy.targets = [stray]
  await proxy.cut()
  await eventually(
    () => failureOf(put(client, KEY)),
    (error) => error instanceof ForeignEtcdError,
  )
  t.strictSame(await read(atStray), before, 'also after the channel has reconnected')
  await t.resolves(etcdctl({ endpoints: [stray] }, 'get', KEY, '--rev', '1'), 'it was not compacted')

  const both = [clusterId, before.clusterId].sort()
  proxy.targets = [stray, stray, own]
  t.strictSame(await surveyedIds(client, 8), both, 'behind a proxy')
  t.strictSame(await surveyedIds(connect(t, { endpoints: [stray, own] }), 1), both, 'in the list')
  const { port } = await balance(t, [own])
  await balance(t, [stray], '127.0.0.2', port)
  const named = connect(t, { endpoints: [`http://localhost:${port}`], resolve: async () => ['127.0.0.1', '127.0.0.2'] })
  t.strictSame(await surveyedIds(named, 1), both, 'behind a name')
})

t.test('a wrong password is rarely sent, and does not keep a client from other endpoints', WITH_ETCD, async (t) => {
  const [etcd, open] = await Promise.all([startEtcd(t, { flags: ['--bcrypt-cost', '4'] }), startEtcd(t)])
  await enableAuth(etcd)
  const passwordFile = join(etcd.folder, 'password')
  writeFileSync(passwordFile, 'wrong')
  const client = connect(t, { endpoints: etcd.endpoints, user: USER, passwordFile })
  const startedMs = performance.now()
  for (let count = 0; count < 50; count++) await failureOf(read(client))
  const attemptsMax = 1 + (performance.now() - startedMs) / 1_000
  const metrics = await (await fetch(`${etcd.endpoints[0]}/metrics`)).text()
  const attempts = Number(/^grpc_server_started_total\{grpc_method="Authenticate".* (\d+)$/m.exec(metrics)?.[1])
  t.ok(attempts >= 1 && attempts <= attemptsMax, `${attempts} attempts for 50 requests`)
  const listed = connect(t, { endpoints: [...etcd.endpoints, ...open.endpoints], user: USER, passwordFile })
  await t.rejects(read(listed), /rejected the credentials/)
  await t.resolves(read(listed))
  writeFileSync(passwordFile, PASSWORD)
  await t.resolves(read(client), 'the corrected file is used at once')
})

t.test('after a lossless move of etcd, one command resumes the cluster with its leases', WITH_ETCD, async (t) => {
  const etcd = await startEtcd(t)
  const deployment = new Deployment(t, etcd, ...DEFAULT_TIMEOUT)
  await deployment.serve('n1', 'n2')
  const { lease, token } = await deployment.grant('n1', 'before the move')
  for (const name of ['n1', 'n2']) {
    deployment.process(name).child.kill('SIGTERM')
    await deployment.process(name).done
  }
  const restore = await saveSnapshot(etcd)
  await restore('moved')
  const recover = (...flags: string[]) => inProcess(['recover', 'etcd', '--etcd', etcd.endpoints.join(), ...flags])
  const outcomeOf = async (pattern: RegExp, ...flags: string[]) => {
    const { code, out, err } = await recover(...flags)
    return [code, pattern.test(out + err) || out + err]
  }
  t.strictSame(await outcomeOf(/did not confirm/, '--wait', '100ms'), [1, true])
  t.strictSame(await outcomeOf(/no cluster under \/other\//, '--etcd-prefix', '/other'), [1, true])
  for (const name of ['n1', 'n2']) deployment.start(name)
  t.strictSame(await outcomeOf(/^Cluster \w+ resumes in etcd \w+ after entry \d+, confirmed by n/), [0, true])
  t.equal(await deployment.tokenOf('n2', lease), token)
  await deployment.grant('n1', 'after the move')
  t.strictSame(await outcomeOf(/already belongs/), [0, true])
})

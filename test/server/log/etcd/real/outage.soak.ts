/** Members on a real etcd of three nodes, which freeze, die and lose their quorum. */
import './pinned-etcd.js'
import t from '#tap'
import { DEFAULT_TIMEOUT, Deployment, eventually, startEtcd, WITH_ETCD } from './deployment.js'

t.test('members work around one etcd node, and wait for a quorum', WITH_ETCD, async (t) => {
  const etcd = await startEtcd(t, { nodes: 3 })
  const deployment = new Deployment(t, etcd, ...DEFAULT_TIMEOUT)
  await deployment.serve('n1', 'n2')
  const first = await deployment.grant('n1', 'at first')
  // Members start on the first endpoint and move on in order, so each fault hits the one in use.
  const [e1, e2, e3] = etcd.nodes
  e1!.signal('SIGSTOP')
  await deployment.grant('n2', 'while an etcd node is frozen')
  e1!.signal('SIGCONT')
  await e2!.kill()
  await deployment.grant('n1', 'while an etcd node is dead')

  await e3!.kill()
  const read = await eventually(
    () => deployment.request('n1', 'GET', `/v1/leases/${first.lease}`),
    ({ detail = '' }) => detail.includes('etcd is unavailable'),
  )
  t.match(read, { status: 503, code: 'NO_QUORUM' }, 'a read names the cause')
  const write = await deployment.acquire('n2', 'without-quorum')
  t.match(write, { status: 503, code: 'NO_QUORUM', detail: /etcd/ }, 'so does a write')
  await deployment.logs('n1', /etcd request failed/)

  await e2!.start()
  await deployment.grant('n2', 'once the quorum is back')
  t.equal(await deployment.tokenOf('n1', first.lease), first.token, 'the first lease is still held')
  await deployment.logs('n1', /etcd available again/)
})

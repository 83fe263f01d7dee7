/** Changing many plans and anchors in one request, through a follower of three in-memory members. */
import t from '#tap'
import { httpOf } from '../../../../support/member.js'
import { startCluster } from '../../../replica/support/cluster.js'
import { createChecker } from '../support/request.js'

const cluster = await startCluster(3)
await cluster.serve()
const member = cluster.followers[0]!
const app = await httpOf(member, { limits: { answerMs: 200 } })
const checkResponse = createChecker((await cluster.until(app.inject('/openapi.json'))).json())

async function send(method: 'GET' | 'PUT' | 'POST', url: string, payload?: object, client = 'sales') {
  const response = await app.inject({
    method,
    url,
    headers: { 'leasehold-client': client },
    ...(payload && { payload }),
  })
  const [status, body] = [response.statusCode, response.json()]
  const wrong = checkResponse(method, url, status, `${response.headers['content-type']}`.split(';')[0]!, body)
  if (wrong !== null) throw new Error(wrong)
  return { status, body }
}

async function createQuota(name: string) {
  const allowances = [{ tokens: 5, per: 'month' }]
  await cluster.until(send('PUT', `/v1/quotas/${name}`, { perKey: true, allowances, plans: { pro: { allowances } } }))
  const path = `/v1/quotas/${name}/assignments`
  return {
    change: (changes: object[]) => cluster.until(send('POST', path, { changes })),
    list: async (): Promise<{ key: string }[]> =>
      (await cluster.until(send('GET', `${path}?limit=1000`))).body.assignments,
  }
}

const plans = (count: number) => Array.from({ length: count }, (_, at) => ({ key: `k${at}`, plan: 'pro' }))

t.test('each change succeeds or fails on its own, and is in the history once', async (t) => {
  const { change, list } = await createQuota('mixed')
  const changes = [
    { key: 'a', anchor: 31 },
    { key: 'b', plan: 'gold' },
    { key: 'a', plan: 'pro' },
  ]
  const partial = {
    status: 200,
    body: { failures: [{ index: 1, problem: { code: 'QUOTA_CONFLICT', detail: /gold/ } }] },
  }
  t.match([await change(changes), await change(changes)], [partial, partial])
  t.strictSame(await list(), [{ key: 'a', plan: 'pro', anchor: 31 }])
  const { events } = (await cluster.until(send('GET', '/v1/history?prefix=mixed&holder=a&principal=sales'))).body
  t.match(events, [{ change: { kind: 'anchor' } }, { change: { kind: 'plan' } }])
  t.match(await change([changes[1]!]), { status: 409, body: { code: 'QUOTA_CONFLICT' } })
  await change([
    { key: 'a', plan: null },
    { key: 'a', anchor: null },
  ])
  t.strictSame(await list(), [])
})

t.test('a malformed change rejects the whole request', async (t) => {
  const { change, list } = await createQuota('malformed')
  for (const bad of [{}, { plan: 'pro', anchor: 1 }, { anchor: 32 }, { key: '\ud800', anchor: 1 }, ...plans(1)])
    t.match(await change([...plans(1), { key: 'b', ...bad }]), { status: 400, body: { detail: /^changes\.1/ } })
  for (const count of [0, 501]) t.equal((await change(plans(count))).status, 400)
  t.strictSame(await list(), [])
  t.strictSame(await change(plans(500)), { status: 200, body: { failures: [] } })
})

t.test('a busy member sheds part of a batch, and keeps room for other clients', async (t) => {
  const { change, list } = await createQuota('busy')
  Object.assign(member.services.intake.limiter, { limit: 64 })
  const batch = send('POST', '/v1/quotas/busy/assignments', { changes: plans(500) })
  const others = [
    send('PUT', '/v1/leases/job', { holder: 'h', ttlMs: 9_000 }, 'app'),
    send('POST', '/v1/quotas/busy/take', { key: 'z' }, 'app'),
  ]
  t.match(await cluster.until(Promise.all(others)), [{ status: 200 }, { status: 200 }])
  const { failures } = (await cluster.until(batch)).body
  t.match(failures.at(-1), { index: 499, problem: { code: 'OVERLOADED', executed: false, retryAfterMs: Number } })
  t.equal((await list()).length, 500 - failures.length)
  t.strictSame((await change(plans(500).slice(-1))).body, { failures: [] })
})

t.test('a batch that gets no reply times out, and is no longer in flight', async (t) => {
  const { change } = await createQuota('stalled')
  for (const { disk } of cluster.members) disk.before = () => new Promise(() => {})
  t.match(await change(plans(3)), { body: { code: 'OUTCOME_UNKNOWN' } })
  t.equal(member.services.intake.inFlight, 0)
})

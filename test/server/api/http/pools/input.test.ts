/** Invalid pools, workers and tenants are rejected with an error that names the field, and nothing is executed. */
import t, { type Test } from '#tap'
import { serve } from '../../../../support/member.js'
import { exchange, type RawResponse, request } from '../../../../support/raw-http.js'
import { FakeReplica } from '../support/fake-replica.js'
import { poolFixture } from '../support/pool-fixture.js'

const URL = '/v1/pools/ingest'

async function startWithFakeReplica(t: Test) {
  const replica = new FakeReplica()
  const served = await serve({ replica })
  t.teardown(() => served.close())
  const send = (method: string, path: string, body?: object) =>
    exchange(served.port, request(method, path, body === undefined ? undefined : JSON.stringify(body)))
  return { replica, send }
}

function assertRejected(t: Test, answer: RawResponse, pattern: RegExp, message: string, status = 400): void {
  t.equal(answer.status, status, message)
  t.match(
    JSON.parse(answer.body),
    { code: status === 413 ? 'TOO_LARGE' : 'INVALID_ARGUMENT', detail: pattern },
    message,
  )
}

t.test('an invalid pool is rejected with an error that names the field', async (t) => {
  const { replica, send } = await startWithFakeReplica(t)
  const isolated = { class: 'isolated' }
  const cases: [body: object, pattern: RegExp][] = [
    ...[0, -1, 1.5, 65, 1e9, '4', null].map((shardSize): [object, RegExp] => [{ shardSize }, /shardSize/]),
    [{ shardSize: 5, workersMax: 4 }, /shardSize must be at most workersMax, 4, not 5/],
    ...[0, -1, 2_001, 1e300].map((workersMax): [object, RegExp] => [{ workersMax }, /workersMax/]),
    ...['shared', '', 5, null].map((kind): [object, RegExp] => [{ class: kind }, /class/]),
    [{ overlapMax: 1 }, /overlapMax must be null in the stateless class/],
    [{ ...isolated, overlapMax: 4 }, /overlapMax/],
    [{ ...isolated, overlapMax: -1 }, /overlapMax/],
    [{ ...isolated, shardSize: 9 }, /shardSize must be at most 8 in the isolated class/],
    ...['forgetMs', 'settleMs', 'lookbackMs'].flatMap((field): [object, RegExp][] =>
      [-1, 0.5, 32 * 86_400_000, '5s'].map((value) => [{ [field]: value }, new RegExp(field)]),
    ),
    [{ replacementsMax: 65 }, /replacementsMax/],
    [{ workerBytesMax: 0 }, /workerBytesMax/],
    [{ size: 4 }, /unknown field: "size"/],
    [[], /body must be object/],
  ]
  for (const [body, pattern] of cases) assertRejected(t, await send('PUT', URL, body), pattern, JSON.stringify(body))
  for (const name of ['a%20b', 'a%2F%2Fb', '%2e%2e', '%00', '%C3%A9'])
    assertRejected(t, await send('PUT', `/v1/pools/${name}`, {}), /./, name)
  for (const query of ['limit=0', 'limit=1001', 'after=', 'prefix=%zz', 'color=1'])
    assertRejected(t, await send('GET', `/v1/pools?${query}`), /./, query)
  t.equal(replica.submitted.length, 0, 'nothing was executed')
})

t.test('an invalid worker is rejected with an error that names the field', async (t) => {
  const { replica, send } = await startWithFakeReplica(t)
  const cases: [body: object, pattern: RegExp][] = [
    ...[0, -1, 1_001, 1e18, 1.5, '1'].map((weight): [object, RegExp] => [{ weight }, /weight/]),
    ...[0, 99, 86_400_001, '15s'].map((ttlMs): [object, RegExp] => [{ ttlMs }, /ttlMs/]),
    ...['', 'a b', 'z'.repeat(33), 'é'].map((zone): [object, RegExp] => [{ zone }, /zone/]),
    ...[0, -1, 1.5, '7', null].map((token): [object, RegExp] => [{ token }, /token/]),
    [{ wait: 5 }, /unknown field: "wait"/],
  ]
  for (const [body, pattern] of cases)
    assertRejected(t, await send('PUT', `${URL}/workers/w`, body), pattern, JSON.stringify(body))
  for (const id of ['a%20b', '%20', 'a%2C', 'w'.repeat(256)])
    assertRejected(t, await send('PUT', `${URL}/workers/${id}`, {}), /worker/, id.slice(0, 20))
  for (const token of ['0', '-1', 'x', ''])
    assertRejected(t, await send('DELETE', `${URL}/workers/w?token=${token}`), /token/, `token=${token}`)
  t.equal(replica.submitted.length, 0, 'nothing was executed')
})

t.test('a tenant must be 1 to 255 bytes of UTF-8', async (t) => {
  const { replica, send } = await startWithFakeReplica(t)
  for (const method of ['GET', 'PUT', 'DELETE']) {
    assertRejected(t, await send(method, `${URL}/shards/${'t'.repeat(10_240)}`), /url: at most/, '10 KB', 413)
    assertRejected(t, await send(method, `${URL}/shards/${'t'.repeat(256)}`), /tenant/, '256 bytes', 413)
    assertRejected(
      t,
      await send(method, `${URL}/shards/${encodeURIComponent('é'.repeat(128))}`),
      /tenant/,
      'bytes count',
      413,
    )
    assertRejected(t, await send(method, `${URL}/shards/%FF`), /not a valid url component/, 'invalid UTF-8')
    assertRejected(t, await send(method, `${URL}/shards/..`), /segment/, 'a dot segment')
  }
  assertRejected(t, await send('PUT', `${URL}/shards/`, {}), /tenant must not be empty/, 'empty')
  assertRejected(
    t,
    await send('PUT', `${URL}/shards/t`, { workers: ['w1'] }),
    /unknown field: "workers"/,
    'callers cannot choose workers',
  )
  t.equal(replica.submitted.length, 0, 'nothing was executed')
})

t.test("requests that exceed the pool's limits or name unknown workers are rejected", async (t) => {
  const { api, createPool } = await poolFixture(t)
  await createPool('ingest', 2, { shardSize: 2, workersMax: 2, workerBytesMax: 5 })
  const third = await api('PUT', `${URL}/workers/w2`, {})
  const detail = 'ingest has 2 workers, as many as its workersMax allows'
  t.match(third, { status: 503, body: { code: 'LIMIT_REACHED', detail, executed: false } })
  const long = await api('PUT', `${URL}/workers/worker`, {})
  t.match(long, { status: 400, body: { detail: /at most 5 bytes/ } })
  const smaller = await api('PUT', URL, { shardSize: 1, workersMax: 1 })
  t.match(smaller, {
    status: 409,
    body: { code: 'POOL_CONFLICT', detail: /^ingest has 2 workers, and workersMax is 1: raise it/ },
  })
  for (const [query, pattern] of [
    ['', /specify the lost workers/],
    ['workers=w9', /w9 is not in the map of ingest/],
    ['workers=', /workers must not be empty/],
    ['workers=w0,,w1', /workers must not be empty/],
    ['zone=mars', /no worker of ingest is in mars/],
    ['zone=a%20b', /zone/],
    ['tenant=', /tenant must not be empty/],
    ['zone=default&sample=0', /sample/],
    ['zone=default&sample=10001', /sample/],
    ['zone=default&offset=-1', /offset/],
  ] as const)
    t.match(await api('GET', `${URL}/blast-radius?${query}`), { status: 400, body: { detail: pattern } }, query)
})

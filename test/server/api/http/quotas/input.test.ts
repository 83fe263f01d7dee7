import t, { type Test } from '#tap'
import { exchange, type RawResponse, request } from '../../../../support/raw-http.js'
import { BODY, quotaFixture, QUOTA_URL as URL } from '../support/quota-fixture.js'

/** Asserts that the response is a problem document with this status and a matching detail. */
function assertRejected(t: Test, answer: RawResponse, status: number, pattern: RegExp, message: string): void {
  t.equal(answer.status, status, message)
  t.match(
    JSON.parse(answer.body),
    { code: status === 413 ? 'TOO_LARGE' : 'INVALID_ARGUMENT', detail: pattern },
    message,
  )
}

t.test('an invalid quota is rejected with an error that names the field', async (t) => {
  const { served, replica } = await quotaFixture(t)
  const spec = (more: object) => JSON.stringify({ ...BODY, ...more })
  const rate = (more: object) => JSON.stringify({ bandwidths: [{ tokens: 1, perMs: 1_000, ...more }] })
  const cases: [body: string, pattern: RegExp][] = [
    ['{}', /bandwidths/],
    ['[]', /body must be object/],
    ['{"bandwidths":[]}', /bandwidths/],
    ['{"bandwidths":{}}', /bandwidths/],
    ['{"bandwidths":[5]}', /bandwidths.0/],
    ['{"bandwidths":[{"tokens":1}]}', /perMs/],
    [`{"bandwidths":[${'{"tokens":1,"perMs":1},'.repeat(4)}{"tokens":1,"perMs":2}]}`, /bandwidths/],
    [`{"bandwidths":[${'{"tokens":1,"perMs":1},'.repeat(1)}{"tokens":1,"perMs":1}]}`, /different perMs/],
    ...[0, -1, 1.5, 1e9 + 1, '1', null].flatMap((value): [string, RegExp][] => [
      [rate({ tokens: value }), /tokens/],
      [rate({ burst: value }), /burst/],
    ]),
    ...[0, -1, 1.5, 32 * 86_400_000, '1s'].map((perMs): [string, RegExp] => [rate({ perMs }), /perMs/]),
    [rate({ window: 5 }), /unknown field: "window"/],
    [spec({ colour: 'red' }), /unknown field: "colour"/],
    [spec({ parent: '' }), /parent/],
    [spec({ parent: 'a//b' }), /parent/],
    [spec({ parent: 5 }), /parent/],
    ...[0, -1, 1.5, 1_001].map((weight): [string, RegExp] => [spec({ weight }), /weight/]),
    ...[-1, 101, 0.5].map((percent): [string, RegExp] => [spec({ guaranteedPercent: percent }), /guaranteedPercent/]),
    [spec({ guaranteedPercent: 5 }), /guaranteedPercent must be 0 without a parent/],
    [spec({ borrow: false }), /borrow/],
    [spec({ borrow: 'no' }), /borrow/],
    [spec({ initial: 201 }), /initial must be at most/],
    [spec({ initial: -1 }), /initial/],
    [spec({ perKey: 1 }), /perKey/],
    [spec({ perKey: true, parent: 'a' }), /parent must be null/],
    [spec({ whenUnavailable: 'perhaps' }), /whenUnavailable/],
    [spec({ keys: [['k', 'q']] }), /keys must be empty unless perKey/],
    [spec({ perKey: true, keys: [['k']] }), /keys/],
    [spec({ plans: { free: BODY } }), /plans must be empty unless perKey/],
    [spec({ perKey: true, plans: { free: {} } }), /bandwidths/],
    [spec({ perKey: true, plans: { free: { ...BODY, burst: 1 } } }), /burst/],
    [spec({ perKey: true, plans: [] }), /plans/],
    [spec({ perKey: true, keys: [['', 'q']] }), /keys/],
    [spec({ perKey: true, keys: [['k', 'a b']] }), /keys/],
    [
      spec({
        perKey: true,
        keys: [
          ['k', 'q'],
          ['k', 'r'],
        ],
      }),
      /keys must be unique/,
    ],
  ]
  for (const [body, pattern] of cases)
    assertRejected(t, await exchange(served.port, request('PUT', URL, body)), 400, pattern, body.slice(0, 80))
  for (const name of ['a%20b', 'a%2F%2Fb', '%2e%2e', '%00', '%C3%A9'])
    assertRejected(t, await exchange(served.port, request('PUT', `/v1/quotas/${name}`, spec({}))), 400, /./, name)
  for (const query of ['limit=0', 'limit=1001', 'limit=x', 'after=', 'prefix=%zz', 'color=1'])
    assertRejected(t, await exchange(served.port, request('GET', `/v1/quotas?${query}`)), 400, /./, query)
  t.equal(replica.submitted.length, 0, 'nothing was executed')
})

t.test('an invalid take is rejected and takes nothing', async (t) => {
  const { served, quotaService } = await quotaFixture(t)
  const cases: [body: string, pattern: RegExp][] = [
    ...['0', '-1', '1.5', '1000000001', '1e400', '"1"', 'null', '[1]'].map((cost): [string, RegExp] => [
      `{"cost":${cost}}`,
      /cost/,
    ]),
    ['{"key":""}', /key must not be empty/],
    ['{"key":5}', /key/],
    ['{"key":"\\ud800"}', /surrogate/],
    ['{"upTo":1}', /upTo/],
    ['{"peek":"yes"}', /peek/],
    ['{"upTo":true,"peek":true}', /cannot be combined/],
    ['{"amount":1}', /unknown field: "amount"/],
    ['[]', /body must be object/],
    ['{"cost":1,"cost":2}', /twice/],
  ]
  for (const [body, pattern] of cases)
    assertRejected(t, await exchange(served.port, request('POST', `${URL}/take`, body)), 400, pattern, body)
  const long = (key: string) => request('POST', `${URL}/take`, JSON.stringify({ key }))
  assertRejected(
    t,
    await exchange(served.port, long('k'.repeat(10_240))),
    413,
    /key must be at most 255 bytes/,
    '10 KB',
  )
  assertRejected(t, await exchange(served.port, long('é'.repeat(128))), 413, /key/, 'bytes are counted')
  const many: [body: object, pattern: RegExp][] = [
    [{}, /items/],
    [{ items: [] }, /items/],
    [{ items: Array(9).fill({ quota: 'a' }) }, /items/],
    [{ items: [{ cost: 1 }] }, /quota/],
    [{ items: [{ quota: 'a b' }] }, /quota/],
    [{ items: [{ quota: 'a', cost: 0 }] }, /cost/],
    [{ items: [{ quota: 'a', upTo: true }] }, /unknown field: "upTo"/],
  ]
  for (const [body, pattern] of many) {
    const answer = await exchange(served.port, request('POST', '/v1/quotas/take', JSON.stringify(body)))
    assertRejected(t, answer, 400, pattern, JSON.stringify(body).slice(0, 60))
  }
  for (const query of ['limit=0', 'limit=1001', 'limit=1.5', 'prefix=a'])
    assertRejected(t, await exchange(served.port, request('GET', `${URL}/top?${query}`)), 400, /./, query)
  t.equal(quotaService.takes.length, 0)
  for (const key of ['\u0000\u001b[2J', 'a b\n', '日本', 'k'.repeat(255)]) {
    t.equal((await exchange(served.port, long(key))).status, 200, JSON.stringify(key).slice(0, 20))
    t.equal(quotaService.takes.at(-1)?.request.items[0]?.key, key, 'any string is a valid key')
  }
})

import { ERRORS, OFFERED, OK, OP, QUEUED, type RequestToken, waiterId } from '@leasehold/protocol'
import t, { type Test } from '#tap'
import { createApp, memoryReplica, type Served, serve } from '../../../support/member.js'
import { RecordingTelemetry } from '../../../support/real.js'
import { until } from '../../../support/until.js'
import { VirtualClock } from '../../../support/virtual-clock.js'
import { FakeReplica } from './support/fake-replica.js'

/** A command with a request token. */
interface CommandWithToken {
  readonly request: RequestToken
}

interface JsonResponse {
  readonly status: number
  readonly body: Readonly<Record<string, unknown>>
}

async function start(t: Test): Promise<Served> {
  const served = await serve()
  t.teardown(() => served.close())
  return served
}

/** Sends an acquire, which `signal` can abort. */
async function put(
  served: Served,
  body: object,
  options: { key?: string; signal?: AbortSignal } = {},
): Promise<JsonResponse> {
  const response = await fetch(`${served.url}/v1/leases/a`, {
    method: 'PUT',
    body: JSON.stringify({ ttlMs: 60_000, ...body }),
    headers: {
      'content-type': 'application/json',
      'leasehold-client': 'tester',
      ...(options.key !== undefined && { 'idempotency-key': options.key }),
    },
    ...(options.signal !== undefined && { signal: options.signal }),
  })
  return { status: response.status, body: (await response.json()) as JsonResponse['body'] }
}

async function release(served: Served, token: unknown): Promise<void> {
  await fetch(`${served.url}/v1/leases/a/release`, {
    method: 'POST',
    body: JSON.stringify({ token }),
    headers: { 'content-type': 'application/json' },
  })
}

const waiters = (served: Served, count: number) => until(() => served.replica.status.waiters === count)

t.test('a waiter without an Idempotency-Key leaves the queue when its connection closes', async (t) => {
  const served = await start(t)
  const first = await put(served, { holder: 'h1' })
  const gone = new AbortController()
  const left = put(served, { holder: 'h2', waitMs: 60_000 }, { signal: gone.signal })
  await waiters(served, 1)
  gone.abort()
  await t.rejects(left)
  await waiters(served, 0)
  await release(served, first.body.token)
  t.equal(served.replica.state.lease('a'), null, 'no offer is made')
})

t.test('a waiter with an Idempotency-Key keeps its place when it reconnects', async (t) => {
  const served = await start(t)
  const first = await put(served, { holder: 'h1' })
  const gone = new AbortController()
  const left = put(served, { holder: 'h2', waitMs: 60_000 }, { key: 'k', signal: gone.signal })
  await waiters(served, 1)
  const third = put(served, { holder: 'h3', waitMs: 60_000 })
  await waiters(served, 2)
  gone.abort()
  await t.rejects(left)
  const isConnected = () => served.replica.state.waiters('a', 1).waiters[0]!.connected
  await until(() => !isConnected())
  const back = put(served, { holder: 'h2', waitMs: 60_000 }, { key: 'k' })
  await until(isConnected)
  await release(served, first.body.token)
  t.match(await back, { status: 202, body: { offered: true, holder: 'h2', token: 2 } }, 'it was not overtaken')
  await release(served, 2)
  t.match(await third, { status: 202, body: { holder: 'h3' } })
})

t.test('two attempts of one request share a place, and both are answered', async (t) => {
  const served = await start(t)
  const first = await put(served, { holder: 'h1' })
  const gone = new AbortController()
  const submit = t.capture(served.replica, 'submit', served.replica.submit)
  const attempts = [1, 2, 3].map((n) =>
    put(served, { holder: 'h2', waitMs: 60_000 }, { key: 'k', ...(n === 3 && { signal: gone.signal }) }),
  )
  const settled = Promise.allSettled(attempts)
  await until(() => submit.calls.length === 3 && served.replica.inFlight === 0)
  gone.abort()
  await until(() => served.telemetry.requests.some(([, outcome]) => outcome === 'gone'))
  await release(served, first.body.token)
  const [one, two, three] = await settled
  t.match(one, { status: 'fulfilled', value: { status: 202, body: { token: 2 } } })
  t.match(two, { status: 'fulfilled', value: { status: 202, body: { token: 2 } } })
  t.equal(three?.status, 'rejected')
})

t.test(
  'shutdown fails a wait with OUTCOME_UNKNOWN if it has an Idempotency-Key, and SHUTTING_DOWN otherwise',
  async (t) => {
    const served = await start(t)
    await put(served, { holder: 'h1' })
    const keyed = put(served, { holder: 'h2', waitMs: 60_000 }, { key: 'k' })
    const bare = put(served, { holder: 'h3', waitMs: 60_000 })
    await waiters(served, 2)
    await served.close()
    t.match(await keyed, { status: 504, body: { code: 'OUTCOME_UNKNOWN', retryable: true } })
    t.match(await bare, { status: 503, body: { code: 'SHUTTING_DOWN', executed: false } })
  },
)

async function startScripted(t: Test, limits = {}) {
  const replica = new FakeReplica()
  replica.respond = () => null
  const clock = new VirtualClock()
  const telemetry = new RecordingTelemetry()
  const { app, services } = await createApp({ replica, clock, telemetry, intakeLimits: limits })
  const { intake } = services
  t.teardown(() => app.close())
  const send = (payload: object, headers = {}) =>
    app.inject({ method: 'PUT', url: '/v1/leases/a', payload: { holder: 'h', ...payload }, headers })
  const submitted = (count: number) => until(() => replica.submitted.length === count)
  return { app, replica, clock, intake, telemetry, send, submitted }
}

t.test('an overload response has a retry delay and executed: false', async (t) => {
  const { send, replica, submitted, intake } = await startScripted(t, { inFlightMax: 2 })
  const first = [send({}), send({})]
  await submitted(2)
  const refused = await send({})
  t.equal(refused.statusCode, 503)
  t.match(refused.json(), { code: 'OVERLOADED', executed: false, retryable: true, retryAfterMs: Number })
  t.ok(refused.json().retryAfterMs >= 25 && refused.json().retryAfterMs <= 250)
  t.equal(refused.headers['retry-after'], '1')
  replica.answer(ERRORS.LEASE_HELD.wire, ['other', 5, null, false], 0)
  replica.answer(ERRORS.LEASE_HELD.wire, ['other', 5, null, false], 1)
  await Promise.all(first)
  t.same([intake.inFlight, intake.inFlightBytes], [0, 0])
})

t.test('a wait outlasts an election, and ends with OUTCOME_UNKNOWN once the member has no quorum', async (t) => {
  const { send, replica, submitted, clock } = await startScripted(t)
  const waiting = send({ waitMs: 600_000 }, { 'idempotency-key': 'k' })
  await submitted(1)
  replica.answer(QUEUED, [waiterId(1)], 0)
  replica.leader = null
  clock.advance(1_000)
  t.equal(replica.detached.length, 0)
  replica.ready = false
  clock.advance(1_000)
  t.match((await waiting).json(), { status: 504, code: 'OUTCOME_UNKNOWN', detail: /lost its quorum/ })
  t.equal(replica.detached.length, 1, 'the waiter is reported lost, so it cannot block the queue')
})

t.test('in-flight bytes and waiting requests have separate limits', async (t) => {
  const { send, submitted, replica, intake } = await startScripted(t, { inFlightBytesMax: 1_000, waitingMax: 1 })
  const large = send({ meta: 'm'.repeat(900) })
  await submitted(1)
  t.match((await send({ meta: 'm'.repeat(900) })).json(), { code: 'OVERLOADED' })
  replica.answer(ERRORS.LEASE_HELD.wire, ['other', 5, null, false])
  await large
  const waiting = send({ waitMs: 1_000 })
  await submitted(2)
  replica.answer(QUEUED, [waiterId(1)])
  t.same([intake.inFlight, intake.waiting], [0, 1])
  t.match((await send({ waitMs: 1_000 })).json(), { code: 'LIMIT_REACHED', executed: false })
  replica.answer(OFFERED, [3, 3_000, 10_000, false])
  t.equal((await waiting).statusCode, 202)
  t.equal(intake.waiting, 0)
})

t.test('a request times out with OUTCOME_UNKNOWN, except while it waits for a lease', async (t) => {
  const { send, submitted, replica, clock } = await startScripted(t)
  const stuck = send({})
  const waits = send({ waitMs: 3_600_000 })
  await submitted(2)
  replica.answer(QUEUED, [waiterId(1)], 1)
  clock.advance(31_000)
  const answer = await stuck
  t.equal(answer.statusCode, 504)
  t.match(answer.json(), { code: 'OUTCOME_UNKNOWN', retryable: true })
  t.notOk('executed' in answer.json(), 'execution is unknown')
  clock.advance(3_000_000)
  replica.answer(OFFERED, [3, 3_000, 10_000, false], 1)
  t.equal((await waits).statusCode, 202)
})

t.test('replica errors are mapped to responses by the error table', async (t) => {
  const { send, submitted, replica } = await startScripted(t)
  for (const [at, code] of (
    ['NO_QUORUM', 'SHUTTING_DOWN', 'LIMIT_REACHED', 'STALE', 'OUTCOME_UNKNOWN'] as const
  ).entries()) {
    const answer = send({})
    await submitted(at + 1)
    replica.answer(ERRORS[code].wire, ['because', 1_500])
    const { statusCode, headers } = await answer
    t.equal(statusCode, ERRORS[code].status)
    t.match((await answer).json(), { code, detail: 'because', retryAfterMs: 1_500, retryable: ERRORS[code].retryable })
    t.equal(headers['retry-after'], '2', 'in whole seconds, rounded up')
  }
})

const STORM = { recordsPerPrincipalMax: 20 }

t.test("answered waits without an Idempotency-Key do not use up the principal's idempotency records", async (t) => {
  const replica = await memoryReplica({ machine: STORM })
  const served = await serve({ replica })
  t.teardown(() => served.close())
  const send = (n: number, client: string, waitMs: number) =>
    served.app.inject({
      method: 'PUT',
      url: `/v1/leases/${n}`,
      payload: { holder: client, waitMs },
      headers: { 'leasehold-client': client },
    })
  t.equal((await send(0, 'patient', 0)).statusCode, 200)
  const longWait = send(0, 'patient', 9_000)
  await waiters(served, 1)
  for (let n = 1; n <= 2 * STORM.recordsPerPrincipalMax; n++) {
    const { statusCode, body } = await send(n, 'busy', 1_000)
    if (statusCode !== 200) t.fail(`number ${n}: ${body}`)
  }
  t.equal(replica.status.waiters, 1, 'the wait of another principal continues')
  await served.app.inject({ method: 'POST', url: '/v1/leases/0/release', payload: { token: 1 } })
  t.equal((await longWait).statusCode, 202)
})

t.test('the server generates a request token for a wait that has none, and uses it to cancel', async (t) => {
  const { app, replica, clock, submitted } = await startScripted(t)
  await app.listen({ host: '127.0.0.1', port: 0 })
  const url = app.listeningOrigin
  const wait = (client: string, signal?: AbortSignal) =>
    fetch(`${url}/v1/leases/a`, {
      method: 'PUT',
      body: JSON.stringify({ holder: 'h', waitMs: 1_000 }),
      headers: { 'content-type': 'application/json', 'leasehold-client': client },
      signal: signal ?? null,
    })
  const gone = new AbortController()
  const left = wait('tester', gone.signal)
  await submitted(1)
  gone.abort()
  await t.rejects(left)
  await submitted(2)
  const [acquire, cancel] = replica.submitted.map(({ command }) => command as CommandWithToken)
  t.match(acquire, { op: OP.acquire, request: { scope: /^m:[0-9a-f]{32}\.0$/, key: 1, lowest: 1, knownMs: 5_000 } })
  const { scope } = acquire!.request
  t.match(cancel, { op: OP.cancelWait, principal: 'tester', scope, key: 1 })
  t.equal(replica.detached.length, 1, 'the request is detached from the replica')
  const answerAll = async (client: string) => {
    const count = replica.submitted.length
    const waiting = wait(client)
    await submitted(count + 1)
    const { request } = replica.submitted.at(-1)!.command as CommandWithToken
    replica.answer(ERRORS.LEASE_HELD.wire, ['other', 5, null, false])
    t.equal((await waiting).status, 409)
    return request
  }
  const second = scope.replace(/0$/, '1')
  t.match(await answerAll('tester'), { scope: second, key: 2, lowest: 2 }, 'open until its cancel succeeds')
  t.match(await answerAll('other'), { scope, key: 3, lowest: 3 }, 'scopes are counted per principal')
  replica.answer(ERRORS.OVERLOADED.wire, ['busy', 5], 1)
  t.match(await answerAll('tester'), { scope: second, key: 4, lowest: 4 }, 'a failed cancel holds back no other record')
  clock.advance(1_000)
  await submitted(6)
  t.match(replica.submitted[5]!.command, { op: OP.cancelWait, scope, key: 1 }, 'the cancel is retried')
  replica.answer(OK, [], 5)
  t.match(await answerAll('tester'), { scope, key: 5, lowest: 5 })
})

t.test('a wait without an Idempotency-Key is canceled if its outcome is unknown', async (t) => {
  const { send, submitted, replica, clock } = await startScripted(t)
  const stuck = send({ waitMs: 1_000 })
  await submitted(1)
  clock.advance(31_000)
  t.match((await stuck).json(), { code: 'OUTCOME_UNKNOWN' })
  await submitted(2)
  t.match(replica.submitted[1]!.command, { op: OP.cancelWait, key: 1 })
  replica.answer(OK, [], 1)
  const keyed = send({ waitMs: 1_000 }, { 'idempotency-key': 'k' })
  await submitted(3)
  clock.advance(31_000)
  t.match((await keyed).json(), { code: 'OUTCOME_UNKNOWN' })
  t.equal(replica.submitted.length, 3, 'not canceled: the client can retry with its key')
})

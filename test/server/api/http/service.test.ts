import { connect } from 'node:net'
import { ERRORS, OK, OP } from '@leasehold/protocol'
import { ServerTelemetry } from '@leasehold/server/http'
import type { MemberStatus } from '@leasehold/server/replica'
import { pino } from 'pino'
import t, { type Test } from '#tap'
import { createApp, serve } from '../../../support/member.js'
import { closeWithQueuedRequests } from '../../../support/queued-requests.js'
import { RawSession } from '../../../support/raw-session.js'
import { until } from '../../../support/until.js'
import { VirtualClock } from '../../../support/virtual-clock.js'
import { FakeReplica } from './support/fake-replica.js'

t.test("/healthz always succeeds, while /readyz reflects the replica's state and shutdown", async (t) => {
  const replica = new FakeReplica()
  const { app, services } = await createApp({ replica })
  const { intake } = services
  t.teardown(() => app.close())
  const statuses = async () => [
    (await app.inject('/healthz')).statusCode,
    (await app.inject('/readyz')).statusCode,
    (await app.inject({ method: 'GET', url: '/readyz', headers: { accept: 'text/plain' } })).statusCode,
  ]
  t.same(await statuses(), [200, 200, 200])
  replica.ready = false
  t.same(await statuses(), [200, 503, 503])
  t.match((await app.inject('/readyz')).json(), { code: 'NO_QUORUM' })
  replica.ready = true
  intake.drain()
  t.same(await statuses(), [200, 503, 503])
  t.match((await app.inject('/readyz')).json(), { code: 'SHUTTING_DOWN' })
  const refused = await app.inject({ method: 'PUT', url: '/v1/leases/a', payload: { holder: 'h' } })
  t.equal(refused.statusCode, 503)
  t.match(refused.json(), { code: 'SHUTTING_DOWN', executed: false })
  t.equal(refused.headers.connection, 'close')
  t.equal(replica.submitted.length, 0)
})

t.test('without a leader, /readyz lists the voters and any rejection by a peer', async (t) => {
  class IsolatedReplica extends FakeReplica {
    refusal: string | null = null
    override get status(): MemberStatus {
      const peers = ['m1@d1', 'm2@d2'].map((peer, at) => ({
        peer,
        address: `h${at + 1}:7421`,
        voter: true,
        match: null,
        active: null,
      }))
      return { ...super.status, leader: null, peers, refusal: this.refusal }
    }
  }
  const replica = new IsolatedReplica()
  const served = await serve({ replica })
  t.teardown(() => served.close())
  const detail = async () => ((await (await fetch(`${served.url}/readyz`)).json()) as { detail: string }).detail
  const reach = 'this member must reach a majority of: m1 at h1:7421, m2 at h2:7421'
  t.equal(await detail(), `no leader is known; ${reach}`)
  replica.refusal = 'here is m2@d9, not m2@d2'
  t.match(await detail(), `no leader is known; another member rejects this one (here is m2@d9, not m2@d2); ${reach}`)
})

async function startWithTelemetry(t: Test) {
  const lines: string[] = []
  const telemetry = new ServerTelemetry(pino({ base: null }, { write: (line: string) => lines.push(line) }))
  const replica = new FakeReplica()
  const clock = new VirtualClock()
  const { app } = await createApp({ replica, clock, telemetry, metrics: telemetry, info: { version: '0' } })
  t.teardown(() => app.close())
  const events = () => lines.map((line) => JSON.parse(line) as Record<string, unknown>)
  return { app, replica, clock, telemetry, events }
}

t.test('metrics count by operation, outcome and reason, under stable names', async (t) => {
  const { app, replica, telemetry } = await startWithTelemetry(t)
  const put = (payload: object) => app.inject({ method: 'PUT', url: '/v1/leases/a', payload })
  await put({ holder: 'h' })
  await put({ holder: 'h' })
  await put({ holder: 'h', ttlMs: 5 })
  replica.respond = () => ({ code: 19, fields: [3, 'expired'] })
  await app.inject({ method: 'POST', url: '/v1/leases/a/renew', payload: { token: 3 } })
  telemetry.stage('intake', 0.001)
  telemetry.flush(0.002, 17)
  for (const scrape of [1, 2]) {
    const { body, headers, statusCode } = await app.inject('/metrics')
    t.equal(statusCode, 200)
    t.match(headers['content-type'], /^text\/plain/)
    for (const line of [
      'leasehold_requests_total{op="acquire",outcome="ok",reason=""} 2',
      'leasehold_requests_total{op="acquire",outcome="refused",reason="INVALID_ARGUMENT"} 1',
      'leasehold_requests_total{op="renew",outcome="refused",reason="expired"} 1',
      'leasehold_stage_seconds_bucket{le="0.001",stage="intake"} 1',
      'leasehold_flush_seconds_count 1',
      'leasehold_flush_commands_sum 17',
      'leasehold_ready 1',
      'leasehold_leading 1',
      'leasehold_leases 0',
      'leasehold_waiters 0',
      'leasehold_sessions 0',
      'leasehold_apply_lag 0',
      'leasehold_log_entries 1',
      'leasehold_intake_in_flight 0',
      'leasehold_intake_limit 32768',
      'leasehold_intake_queue_age_seconds 0',
    ])
      t.ok(body.includes(`\n${line}\n`), `scrape ${scrape}: ${line}`)
  }
})

t.test('a request is logged as one event with its ID, principal and trace, but no credential', async (t) => {
  const { app, events } = await startWithTelemetry(t)
  const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
  const answer = await app.inject({
    method: 'PUT',
    url: '/v1/leases/a',
    payload: { holder: 'h', ttlMs: 1 },
    headers: { traceparent, 'x-request-id': 'mine-1', 'leasehold-client': 'billing', authorization: 'secret' },
  })
  t.equal(answer.headers['x-request-id'], 'mine-1')
  t.match(answer.json(), { requestId: 'mine-1' })
  t.match(events()[0], {
    event: 'request',
    op: 'acquire',
    class: 4,
    outcome: 'refused',
    reason: 'INVALID_ARGUMENT',
    principal: 'billing',
    request: 'mine-1',
    traceparent: /^00-0af7651916cd43dd8448eb211c80319c-(?!b7ad6b7169203331)[0-9a-f]{16}-01$/,
    status: 400,
    ms: { total: Number },
    depth: 0,
    sampled: 1,
  })
  t.notMatch(JSON.stringify(events()), /secret/)
})

t.test('successes are sampled, errors are logged, and floods are suppressed and counted', async (t) => {
  const { app, events, clock } = await startWithTelemetry(t)
  const put = (payload: object) => app.inject({ method: 'PUT', url: '/v1/leases/a', payload })
  for (let i = 0; i < 250; i++) await put({ holder: 'h' })
  t.same(
    events().map(({ sampled }) => sampled),
    [0.01, 0.01, 0.01],
    '1% are logged, with the sampling rate',
  )
  for (let i = 0; i < 120; i++) await put({})
  t.equal(events().length, 3 + 30, 'one kind of error cannot use the whole log budget')
  await app.inject('/v1/leases/nobody')
  t.match(events().at(-1), { op: 'get', reason: 'LEASE_NOT_FOUND' })
  clock.advance(1_000)
  t.match(events().at(-1), { event: 'requests.cut', events: 90, kinds: { INVALID_ARGUMENT: 90 } })
  await put({})
  t.match(events().at(-1), { event: 'request', outcome: 'refused' }, 'logging resumes')
})

t.test('an unexpected error returns 500 without internal details', async (t) => {
  const { app, replica, events } = await startWithTelemetry(t)
  replica.state.lease = () => {
    throw new TypeError('internal detail')
  }
  const answer = await app.inject('/v1/leases/a')
  t.equal(answer.statusCode, 500)
  t.match(answer.json(), { code: 'INTERNAL', retryable: false })
  t.notMatch(answer.body, /internal detail/)
  t.match(events()[0], { event: 'request.defect', request: answer.json().requestId })
})

t.test('closing is idempotent, and takes bounded time with connections open', async (t) => {
  const served = await serve({ limits: { drainMs: 100 } })
  const idle = await fetch(`${served.url}/healthz`)
  await idle.text()
  const stuck = fetch(`${served.url}/v1/leases/a`, {
    method: 'PUT',
    body: new ReadableStream({ start: (controller) => controller.enqueue(Buffer.from('{')) }),
    headers: { 'content-type': 'application/json' },
    duplex: 'half',
  } as RequestInit).catch((error: Error) => error)
  await until(() => served.telemetry.receivedCount === 1)
  await Promise.all([served.close(), served.close()])
  t.type(await stuck, Error, 'a request that never ends does not block shutdown')
})

t.test('shutdown answers the connections in the accept queue', async (t) => {
  const served = await serve({ limits: { graceMs: 1_400 } })
  t.strictSame(await closeWithQueuedRequests(served.port, 10, served.close), Array(10).fill('503'))
})

t.test('requests admitted before shutdown are answered, over both HTTP and sessions', async (t) => {
  const replica = new FakeReplica()
  const served = await serve({ replica, limits: { drainMs: 3_500, graceMs: 200 } })
  const session = await RawSession.connect(served.url, 'busy', 'b'.repeat(32))
  const silent = connect(served.port, '127.0.0.1')
  await new Promise((resolve) => silent.once('connect', resolve))
  replica.respond = () => null
  const put = fetch(`${served.url}/v1/leases/a`, {
    method: 'PUT',
    body: '{"holder":"h"}',
    headers: { 'content-type': 'application/json' },
  })
  const renewal = session.send(OP.renew, ['a', 1])
  await until(() => replica.submitted.length === 2)
  const closed = served.close()
  // The member announces its shutdown to the session.
  await until(() => session.received > 0)
  const late = session.send(OP.renew, ['a', 1])
  t.match(await late.last, { code: ERRORS.SHUTTING_DOWN.wire }, 'later requests are rejected')
  for (const { to, id, attempt, command } of replica.submitted) {
    to.reply(id, attempt, OK, [7, 10, 10, false, `for ${command.op}`])
    to.flush()
  }
  t.equal((await put).status, 200)
  t.match(await renewal.last, { code: OK })
  // An idle connection does not delay the shutdown.
  await closed
  t.equal(session.open, false)
  silent.destroy()
})

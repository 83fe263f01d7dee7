/** Rate limit calls that the cluster decides late or never: deadlines, refunds, retried charges and shutdown. */
import { once } from 'node:events'
import { ERRORS } from '@leasehold/protocol'
import t, { type Test } from '#tap'
import { waitFor } from '../../../support/until.js'
import { gatewayCluster } from './cluster.js'
import { check, rawClient, request } from './raw-grpc.js'

const K = { key: 'k' }
const OPEN = { quota: 'open', ...K }
const CHARGE = request(600, { ...K, charge: 'after' })
const UNDECIDED = 'OVER_LIMIT NO_QUORUM'

async function start(t: Test, role: 'leader' | 'follower' = 'follower') {
  const f = await gatewayCluster(t, 3)
  await f.quotas.set({ allowances: ['1000/month'], whenUnavailable: 'allow' }, 'open')
  return { ...f, ...f[role], client: await rawClient(t, f[role].port) }
}

t.test('the time for a decision', async (t) => {
  const { cluster, member, client } = await start(t)
  member.services.quotas.take = () => {}
  const cases: [timeout: string | null, descriptors: Record<string, string>[], ms: number, outcome: string][] = [
    [null, [K], 800, UNDECIDED],
    ['soon', [K], 800, UNDECIDED],
    ['20m', [K], 16, UNDECIDED],
    ['2S', [K], 1_600, UNDECIDED],
    ['500000u', [K], 400, UNDECIDED],
    ['50000000n', [K], 40, UNDECIDED],
    ['1S', [OPEN, K], 800, UNDECIDED],
    ['1S', [OPEN, { quota: 'typo' }], 800, UNDECIDED],
    [null, [OPEN], 250, 'OK'],
    ['1M', [OPEN], 250, 'OK'],
    ['99999999H', [OPEN], 250, 'OK'],
    ['100m', [OPEN], 80, 'OK'],
  ]
  for (const [timeout, descriptors, ms, outcome] of cases) {
    const call = await client.start(request(1, ...descriptors), timeout === null ? {} : { 'grpc-timeout': timeout })
    await cluster.advance(ms - 1)
    const before = await call.peek()
    await cluster.advance(2)
    t.same([before, await call.peek()], ['waiting', outcome], `${timeout}: ${ms} ms`)
  }
})

t.test('without a quorum, a call is admitted only if every quota fails open', async (t) => {
  const { cluster, quotas, member, client, run, telemetry, logged } = await start(t)
  await quotas.set({ bandwidths: ['1/day'], shadow: true, whenUnavailable: 'deny' }, 'shadow')
  t.equal(await client.health(), 'SERVING')
  member.isolate()
  await cluster.advance(3_000)
  const calls = [[OPEN], [OPEN, { quota: 'shadow' }], [K], [K, OPEN], [OPEN, K], [{ quota: 'typo' }]]
  const outcomes = await run(Promise.all(calls.map((descriptors) => client.call(request(1, ...descriptors)))), 50)
  t.same(outcomes, ['OK', 'OK', ...Array(4).fill(UNDECIDED)])
  t.same([telemetry.gauges.get('gateway_admitted_unavailable'), logged('gateway check failed open').length], [2, 2])
  t.equal(await run(client.health(), 50), 'NOT_SERVING')
  cluster.network.heal()
  await cluster.ready()
  t.same(
    [await client.health(), await run(client.call(request(1, K))), quotas.usage()],
    ['SERVING', 'OK', ['k month 1']],
  )
})

t.test('overload and a lack of room for usage never fail open', async (t) => {
  const { member, client, run } = await start(t, 'leader')
  for (const code of ['OVERLOADED', 'LIMIT_REACHED', 'OUTCOME_UNKNOWN'] as const) {
    member.replica.submit = (_command, to, id, attempt) =>
      member.clock.soon(() => {
        to.reply(id, attempt, ERRORS[code].wire, ['', 0])
        to.flush()
      })
    t.equal(await run(client.call(request(1, OPEN))), code === 'OUTCOME_UNKNOWN' ? 'OK' : `OVER_LIMIT ${code}`)
  }
})

t.test('a check denies a key whose charge would find no room', async (t) => {
  const { quotas, leader, run, api } = await gatewayCluster(t, 1, {}, { usageBytesMax: 100 })
  const client = await rawClient(t, leader.port)
  const spec = { allowances: ['1000/month'], whenUnavailable: 'allow', plans: { pro: { allowances: ['9999/month'] } } }
  await quotas.set(spec)
  await quotas.set({ ...spec, shadow: true }, 'shadow')
  await quotas.set({ bandwidths: ['9/day'] }, 'rate')
  t.equal(await run(client.call(CHARGE)), 'OK', 'this fills the budget')
  await api('PUT', 'quotas/q/keys/customer', { plan: 'pro' })
  for (const [entries, outcome] of [
    [{ key: 'new' }, 'OVER_LIMIT LIMIT_REACHED'],
    [K, 'OK'],
    [{ key: 'customer' }, 'OK'],
    [{ quota: 'shadow', key: 'new' }, 'OK'],
    [{ quota: 'rate', key: 'new' }, 'OK'],
  ] as const) {
    const outcomes = [await run(client.call(check(entries))), await run(client.call(request(1, entries)))]
    t.same(outcomes, [outcome, outcome], `a check and a take of ${JSON.stringify(entries)}`)
  }
})

for (const ending of ['is canceled', 'loses its connection', 'times out'] as const)
  t.test(`if a call ${ending}, its take is refunded and its charge is not`, async (t) => {
    const { cluster, quotas, member, intake, client, hold } = await start(t, 'leader')
    await quotas.set({ bandwidths: ['9/day'] }, 'rate')
    const release = hold('to', member)
    const timeout = { 'grpc-timeout': ending === 'times out' ? '50m' : '1S' }
    const take = await client.start(request(5, { quota: 'rate', ...K }, { key: 'a' }, { key: 'b' }), timeout)
    const charge = await client.start(CHARGE, timeout)
    await cluster.advance(50)
    t.equal(await take.peek(), ending === 'times out' ? UNDECIDED : 'waiting')
    if (ending === 'is canceled') for (const call of [take, charge]) await call.cancel()
    if (ending === 'loses its connection') {
      const { size } = intake.memory.owners
      client.session.destroy()
      await waitFor('the member has closed the connection', () => intake.memory.owners.size < size)
    }
    release()
    await cluster.advance(3_000)
    t.ok(member.replica.state.hasUsage('q', 'a'), 'the take was committed')
    t.same(
      quotas.usage().filter((row) => !row.endsWith(' 0')),
      ['k month 600'],
    )
    t.equal(await quotas.take(9, { items: [{ quota: 'rate', ...K, cost: 9 }] }), 'took 9', 'its rate is refunded too')
    t.equal(intake.inFlight, 0)
  })

t.test('a take that commits after its call failed open stays counted', async (t) => {
  const { cluster, quotas, member, client, hold, run } = await start(t, 'leader')
  await quotas.set({ allowances: ['1000/month'], whenUnavailable: 'allow' })
  const release = hold('to', member)
  t.equal(await run(client.call(request(5, K), { 'grpc-timeout': '20m' })), 'OK')
  release()
  await cluster.advance(1_000)
  t.same(quotas.usage(), ['k month 5'])
})

for (const role of ['leader', 'follower'] as const)
  t.test(`${role}: a call is counted once, whenever the leader is lost`, async (t) => {
    // A message takes 0.5 ms, so this covers each step from the proposal to the reply.
    for (let ms = 0; ms <= 3; ms += 0.5) {
      const { cluster, quotas, leader, client } = await start(t, role)
      await client.start(CHARGE)
      const take = await client.start(request(5, { key: 'take' }))
      await cluster.advance(ms)
      if (role === 'leader') leader.member.isolate()
      else {
        await leader.close()
        leader.member.kill()
      }
      await cluster.advance(1_500)
      cluster.network.heal()
      await cluster.advance(4_000)
      // A deposed leader cannot know that its successor commits the take, so it does not refund it.
      const isUnknown = role === 'leader' && cluster.leader.replica.state.hasUsage('q', 'take')
      const taken = (await take.outcome) === 'OK' || isUnknown ? ['take month 5'] : []
      t.same(
        quotas
          .usage()
          .filter((row) => !row.endsWith(' 0'))
          .sort(),
        ['k month 600', ...taken],
        `after ${ms} ms`,
      )
    }
  })

t.test('a charge is retried for 30 s', async (t) => {
  for (const [isCommitted, outageMs, usage] of [
    [false, 27_000, ['k month 600']],
    [true, 27_000, ['k month 600']],
    [false, 36_000, []],
  ] as const) {
    const { cluster, quotas, member, intake, client, hold, telemetry } = await start(t)
    const release = hold(isCommitted ? 'to' : 'from', member)
    await (await client.start(CHARGE)).cancel()
    await cluster.advance(outageMs)
    t.equal(quotas.usage().length, isCommitted ? 1 : 0)
    release()
    await cluster.advance(5_000)
    t.same(
      [quotas.usage(), intake.inFlight, telemetry.requests.length],
      [usage, 0, telemetry.receivedCount],
      `${outageMs} ms`,
    )
  }
})

t.test('shutdown: unready for 2.5 s if probed, then GOAWAY, and calls in flight are answered', async (t) => {
  for (const isProbed of [true, false]) {
    const { cluster, quotas, client, close, run } = await start(t)
    const goaway = once(client.session, 'goaway')
    if (isProbed) {
      t.equal(await client.health(), 'SERVING')
      const endMs = cluster.time.nowMs + 2_500
      void close()
      t.same([await client.health(), await run(client.call(request(1, OPEN)))], ['NOT_SERVING', 'OK'])
      await cluster.advance(endMs - 0.25 - cluster.time.nowMs)
    }
    const calls = [await client.start(request(5, K)), await client.start(CHARGE)]
    const unfinished = client.open()
    t.same([await calls[0]!.peek(), client.session.closed], ['waiting', false])
    const closed = close()
    await cluster.advance(0.5)
    t.equal((await goaway)[0], 0, 'without an error')
    t.same(await run(Promise.all(calls.map(({ outcome }) => outcome))), ['OK', 'OK'])
    await run(closed, 50)
    t.same([await unfinished.outcome, quotas.usage()], ['reset', ['k month 605']])
  }
})

t.test('a starting member waits until it is ready, but at most 3 s', async (t) => {
  const { cluster, member, gateway } = await start(t)
  const waitedMs = async (fromMs = cluster.time.nowMs) =>
    cluster.until(gateway.awaitReady().then(() => cluster.time.nowMs - fromMs))
  t.equal(await waitedMs(), 0)
  member.isolate()
  await cluster.advance(3_000)
  t.equal(await waitedMs(), 3_000)
  cluster.network.heal()
  t.ok((await waitedMs()) < 3_000)
  t.equal(member.replica.unreadyCause, null)
})

/**
 * Handovers, aborts and `close({ release: true })` in random orders and at random moments, against each way to run work.
 * The next holder never overlaps with the work, and gets the lease as soon as the work has stopped.
 */
import type { Lease, LeaseholdError } from '@leasehold/client'
import { createTestCluster, SeededRandom, type TestCluster } from '@leasehold/client/testing'
import t from '#tap'
import { scaled } from '../../support/effort.js'
import { consecutiveSeeds } from '../../support/seed.js'

const FORMS = ['withLease', 'withLeases', 'lead', 'run', 'hold'] as const
const STOPS = ['handover', 'transfer', 'transfer to nobody', 'aborted handover', 'abort', 'close'] as const
const LATENCY_MS = 2
/** A reconnect, a transfer that fails, a release, an offer and its claim. Far below the TTL. */
const PROMPT_MS = 20 * LATENCY_MS
const EXPECTED_CODES = ['ABORTED', 'CLOSED', 'LEASE_LOST', 'NO_SUCH_WAITER']

function planOf(seed: number) {
  const random = new SeededRandom(seed)
  const pick = <T>(choices: readonly T[]): T => choices[Math.floor(random.next() * choices.length)]!
  /** When the predecessor releases. The holder is queued until then, and its grant is in flight just after. */
  const freeAtMs = pick([0, 30])
  const firstMs = pick([random.between(0, freeAtMs + 16), random.between(0, 200), random.between(0, 200)])
  const stops = Array.from({ length: pick([1, 2, 3, 4]) }, () => ({
    kind: pick(STOPS),
    atMs: Math.floor(firstMs) + pick([0, 0, 1, 3, 20, 90]),
    microtasks: pick([0, 0, 1, 2, 3, 5, 8]),
  }))
  return {
    form: pick(FORMS),
    freeAtMs,
    stops,
    workMs: pick([4, 60, 250, 700]),
    obeysSignal: pick([false, true]),
    /** Further work, which the first starts under the same lease and does not await. */
    sideMs: pick([0, 0, 120, 800]),
    /** The work sets the timers of the remaining stops, which then inherit its async context. */
    armedInside: pick([false, true]),
  }
}

/** Returns what went wrong. */
async function play(cluster: TestCluster, name: string, plan: ReturnType<typeof planOf>): Promise<string[]> {
  const { time } = cluster
  const problems: string[] = []
  const [blue, other] = [cluster.client({ holder: 'blue' }), cluster.client({ holder: 'green' })]
  await cluster.until(Promise.all([blue.ready(), other.ready()]))
  const predecessor = await cluster.until(other.acquire(name))
  const fromMs = time.nowMs
  const shutdown = new AbortController()
  const sleep = (ms: number, signal?: AbortSignal) =>
    new Promise<void>((resolve) => {
      if (signal?.aborted) resolve()
      signal?.addEventListener('abort', () => resolve())
      time.after(ms, resolve)
    })
  const calls: Promise<unknown>[] = []
  const track = (call: Promise<unknown>) =>
    calls.push(
      call.catch((error: LeaseholdError) => EXPECTED_CODES.includes(error.code) || problems.push(String(error))),
    )

  let lease: Lease | null = null
  const running = { main: 0, side: 0 }
  let lastEndMs = 0
  /** When a stop was first requested that must free the lease. */
  let stopMs: number | null = null
  /** A handover or a close began while the lease was held, so side work is waited for too. */
  let drains = false
  let grantedMs: number | null = null
  const step = async (kind: keyof typeof running, ms: number, signal?: AbortSignal) => {
    if (grantedMs !== null && lease!.token < successorToken) problems.push('work started under a freed lease')
    if (drains && grantedMs === null) problems.push('work started during a drain')
    running[kind]++
    await sleep(ms, plan.obeysSignal ? signal : undefined)
    running[kind]--
    if (grantedMs === null) lastEndMs = time.nowMs
  }
  const owned = plan.form !== 'run' && plan.form !== 'hold'
  const stop = (kind: (typeof STOPS)[number]) => {
    if (kind === 'abort') {
      shutdown.abort()
      if (owned || lease === null) stopMs ??= time.nowMs
    } else if (kind === 'close') {
      drains ||= lease?.lost === null
      stopMs ??= time.nowMs
      track(blue.close({ release: true }))
    } else if (lease === null) return
    else if (kind === 'aborted handover') {
      if (running.main === 0 || stopMs !== null) return
      const cancel = new AbortController()
      track(lease.handover({ signal: cancel.signal }))
      cancel.abort()
    } else {
      drains ||= lease.lost === null
      stopMs ??= time.nowMs
      const held = lease
      const to = { handover: undefined, transfer: 'green', 'transfer to nobody': 'nobody' }[kind]
      track(
        held
          .handover({ to })
          .catch((error) => (error.kept === undefined ? Promise.reject(error) : error.kept.handover())),
      )
    }
  }
  const unarmed = new Set(plan.stops)
  const fire = async (one: (typeof plan.stops)[number]) => {
    if (!unarmed.delete(one)) return
    for (let tick = 0; tick < one.microtasks; tick++) await null
    stop(one.kind)
  }
  const arm = (lateMs: number) => {
    for (const one of plan.stops) calls.push(sleep(fromMs + one.atMs + lateMs - time.nowMs).then(() => fire(one)))
  }
  const work = async (held: Lease, signal?: AbortSignal) => {
    if (lease === null) {
      lease = held
      if (plan.armedInside) arm(0)
      if (plan.sideMs > 0) track(held.run((own) => step('side', plan.sideMs, own), { renewFor: '1m' }))
    }
    await step('main', plan.workMs, signal)
  }

  const options = { ttl: 400, wait: '1m', signal: shutdown.signal } as const
  const renewed = { ...options, renewFor: '1m' } as const
  const forms: Record<typeof plan.form, () => Promise<unknown>> = {
    withLease: () => blue.withLease(name, renewed, work),
    withLeases: () => blue.withLeases([name, `a-${name}`], renewed, (group, signal) => work(group.leases[0]!, signal)),
    lead: () =>
      blue.lead(name, { ...renewed, onError: (error) => problems.push(`onError: ${error}`) }, async (held, signal) => {
        if (grantedMs !== null && held !== lease) return 'stop'
        await work(held, signal)
        return 'again'
      }),
    run: async () => {
      const held = await blue.acquire(name, options)
      lease ??= held.lost === null ? null : held
      await held.run((signal) => work(held, signal), { renewFor: '1m' })
    },
    hold: async () => {
      const held = await blue.acquire(name, { ...options, ttl: '1m' })
      using _hold = held.hold()
      await work(held)
    },
  }
  track(forms[plan.form]())
  void sleep(plan.freeAtMs).then(() => predecessor.release())
  arm(plan.armedInside ? 0.5 : 0)
  let successorToken = 0
  const successor = sleep(3 * LATENCY_MS)
    .then(() => other.acquire(name, { wait: '1m' }))
    .then((next) => {
      grantedMs = time.nowMs
      successorToken = next.token
      if (running.main > 0 || (drains && running.side > 0)) problems.push(`overlap with ${JSON.stringify(running)}`)
      const dueMs = Math.max(stopMs ?? 0, lastEndMs, fromMs + plan.freeAtMs)
      if (grantedMs > dueMs + PROMPT_MS) problems.push(`freed ${grantedMs - dueMs} ms late`)
      return next.release()
    })
  // Stops such as a handover before the grant do nothing, so every run ends with one that cannot.
  await cluster.advance(330)
  stop('close')
  await cluster.until(Promise.all([successor, ...calls]), 120_000)
  await cluster.until(Promise.all(calls), 5_000)
  const left = (await cluster.until(other.list())).leases.filter((one) => one.name.endsWith(name))
  if (left.length > 0) problems.push(`still held: ${left.map((one) => one.name)}`)
  await cluster.until(other.close())
  return problems
}

t.test('the lease is freed when its work has stopped, and not before', async (t) => {
  const failures: unknown[] = []
  for (const seed of consecutiveSeeds(scaled(250, 80))) {
    await using cluster = await createTestCluster({ seed, latencyMs: () => LATENCY_MS })
    const plan = planOf(seed)
    const problems = await play(cluster, 'n', plan).catch((error) => [String(error)])
    if (problems.length > 0) failures.push(`TEST_SEED=${seed}: ${problems} ${JSON.stringify(plan)}`)
  }
  t.same(failures, [])
})

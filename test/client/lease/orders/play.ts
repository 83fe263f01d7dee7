/** Plays one order of events against work under a lease, through the public API and in virtual time. */
import {
  type Client,
  createClient,
  type Lease,
  LeaseholdError,
  LeaseLostError,
  NotTransferredError,
} from '@leasehold/client'
import { createTestCluster, type TestCluster, TestNetwork } from '@leasehold/client/testing'

/** A renewed lease survives a drain without a connection, so no outcome depends on when it was last renewed. */
const TTL_MS = 8_000
const DRAIN_MS = 3_000
/** Outlasts the wait of `close()`, but neither the drain nor the lease. */
const PAUSE_MS = 2_400
/** Outlasts a drain and the lease after it. */
const LONG_MS = 13_000
const LATENCY = { latencyMs: () => 2 }
/** Enough for every request in flight to be answered. */
const SETTLE_MS = 50
const RUNS_PER_CLUSTER = 120

type Work = (lease: Lease, signal: AbortSignal) => Promise<'stop'>

interface Start {
  readonly client: Client
  readonly name: string
  readonly options: { readonly ttl: number; readonly renewFor: '1h'; readonly signal: AbortSignal }
  readonly onError: (error: unknown) => void
  readonly work: Work
}

/** The ways to run work under a lease. */
const FORMS = {
  withLease: ({ client, name, options, work }) => client.withLease(name, options, work),
  withLeases: ({ client, name, options, work }) =>
    client.withLeases([name], options, ({ leases }, signal) => work(leases[0]!, signal)),
  runOnce: ({ client, name, options, work }) => client.runOnce(name, { ...options, atLeast: 0 }, work),
  lead: ({ client, name, options, onError, work }) => client.lead(name, { ...options, onError }, work),
  partitions: ({ client, name, options, onError, work }) =>
    client.partitions(
      name,
      { ...options, count: 1, onError: (error, at) => at !== null && onError(error) },
      (_, lease, signal) => work(lease, signal),
    ),
  run: async ({ client, name, options: { ttl, renewFor }, work }) => {
    await using lease = await client.acquire(name, { ttl })
    await lease.run((signal) => work(lease, signal), { renewFor })
  },
} satisfies Record<string, (start: Start) => Promise<unknown>>

/** Calls by the application, which go on while later events happen. `next` waits for the lease, and `nobody` does not. */
const CALLS = {
  release: (lease) => lease.release(),
  transfer: (lease) => lease.transfer('next'),
  'transfer(nobody)': (lease) => lease.transfer('nobody'),
  handover: (lease) => lease.handover({ drain: DRAIN_MS }),
  'handover(next)': (lease) => lease.handover({ drain: DRAIN_MS, to: 'next' }),
  'handover(nobody)': (lease) => lease.handover({ drain: DRAIN_MS, to: 'nobody' }),
  close: (_, client) => client.close(),
  'close(release)': (_, client) => client.close({ release: true }),
  'close(drain)': (_, client) => client.close({ drain: DRAIN_MS }),
} satisfies Record<string, (lease: Lease, client: Client) => Promise<unknown>>

/** `stall` blocks the holder's process for LONG_MS. `pause` and `linger` let its work run for PAUSE_MS and LONG_MS. */
const EVENTS = [
  ...(Object.keys(CALLS) as (keyof typeof CALLS)[]),
  ...(['abort', 'revoke', 'disconnect', 'stall', 'pause', 'linger'] as const),
]
export type Event = (typeof EVENTS)[number]

export interface Plan {
  readonly form: keyof typeof FORMS
  readonly events: readonly Event[]
  /** Whether each event's requests are answered before the next event. Otherwise all happen in one synchronous step. */
  readonly spaced: boolean
  /** The work runs until the last event. Then it returns, or throws the reason of its signal if that has aborted. */
  readonly ending: 'returns' | 'throws'
}

export interface Outcome extends Plan {
  result: string
  readonly calls: { readonly event: Event; result: string }[]
  /** What `onError` received about the lease or the work. */
  readonly errors: string[]
  readonly warnings: string[]
  /** Why the work's signal aborted while it ran. */
  signal: string | null
  /** `lease.lost` when the work ended, and afterward. */
  readonly lost: (string | null)[]
  /** Why the cluster ended the grant. */
  ended: string
  /** The moment at which the next holder got the lease. `afterWorkMs` is null if the work was still running. */
  next: { readonly afterWorkMs: number | null; readonly wasValid: boolean; readonly wasSignaled: boolean } | null
}

function describe(error: unknown): string {
  if (error instanceof LeaseLostError) return error.reason
  return error instanceof LeaseholdError ? error.code : (error as Error).name
}

async function play(cluster: TestCluster, operator: Client, name: string, plan: Plan): Promise<Outcome> {
  const { time } = cluster
  const sleep = (ms: number) => new Promise<void>((resolve) => time.after(ms, resolve))
  const lists = { calls: [], errors: [], warnings: [], lost: [] }
  const outcome: Outcome = { ...plan, ...lists, result: 'pending', signal: null, ended: 'held', next: null }
  const [machine, network, caller] = [cluster.machine(), new TestNetwork(time, LATENCY), new AbortController()]
  const client = createClient(
    { endpoints: ['http://member.test:7420'], name: 'holder' },
    {
      clocks: machine.clocks(),
      dial: network.dialler(machine, () => cluster.member),
      randomBytes: (count) => cluster.random.bytes(count),
      warn: (warning) => outcome.warnings.push(warning),
    },
  )

  const handles: Lease[] = []
  let workEndMs: number | null = null
  let endWork = (): void => {}
  const lease = await new Promise<Lease>((started) => {
    const work: Work = async (held, signal) => {
      const record = (): void => {
        outcome.signal = describe(signal.reason)
      }
      signal.addEventListener('abort', record)
      started(held)
      await new Promise<void>((resolve) => (endWork = resolve))
      signal.removeEventListener('abort', record)
      workEndMs = time.nowMs
      if (plan.ending === 'throws') signal.throwIfAborted()
      return 'stop'
    }
    const options = { ttl: TTL_MS, renewFor: '1h', signal: caller.signal } as const
    const onError = (error: unknown): void => void outcome.errors.push(describe(error))
    void FORMS[plan.form]({ client, name, options, onError, work })
      .then(() => 'ok', describe)
      .then((result) => (outcome.result = result))
  })
  handles.push(lease)

  let isStalled = false
  const succession = operator.acquire(name, { holder: 'next', ttl: '1h', wait: '5m' }).then(() => {
    outcome.next = {
      afterWorkMs: workEndMs === null ? null : time.nowMs - workEndMs,
      // A stalled process runs no check, and this one would end the lease for it.
      wasValid: !isStalled && handles.some((handle) => handle.remainingMs() > 0),
      wasSignaled: outcome.signal !== null,
    }
  })
  await sleep(SETTLE_MS)

  for (const event of plan.events) {
    if (event === 'abort') caller.abort()
    else if (event === 'revoke') void operator.revoke(name, { token: lease.token })
    else if (event === 'disconnect') network.partition()
    else if (event === 'pause' || event === 'linger') await sleep(event === 'pause' ? PAUSE_MS : LONG_MS)
    else if (event === 'stall') {
      // The work goes on before any timer or reply, as after a synchronous step.
      machine.stall(LONG_MS + 0.25)
      isStalled = true
      await sleep(LONG_MS)
      isStalled = false
    } else {
      const call = { event, result: 'pending' }
      outcome.calls.push(call)
      CALLS[event](lease, client).then(
        (value) => (call.result = String(value ?? 'ok')),
        (error: unknown) => {
          call.result = describe(error)
          if (!(error instanceof NotTransferredError)) return
          handles.push(error.kept)
          call.result = error.kept.lost === null ? 'kept' : 'not-kept'
        },
      )
    }
    if (plan.spaced) await sleep(SETTLE_MS)
  }

  outcome.lost.push(lease.lost)
  endWork()
  await Promise.all([succession, sleep(LONG_MS)])
  outcome.lost.push(lease.lost)
  outcome.ended = await operator.resume(name, lease.token).then(() => 'held', describe)
  const copy = structuredClone(outcome)
  network.heal()
  await client.close()
  return copy
}

/** Plays each order in every form, with both spacings and both endings. */
export async function playAll(orders: readonly (readonly Event[])[], seed: number): Promise<Outcome[]> {
  const plans = orders.flatMap((events) =>
    [true, false].flatMap((spaced) =>
      (['returns', 'throws'] as const).flatMap((ending) =>
        (Object.keys(FORMS) as Plan['form'][]).map((form): Plan => ({ form, events, spaced, ending })),
      ),
    ),
  )
  const outcomes: Outcome[] = []
  while (plans.length > 0) {
    await using cluster = await createTestCluster({ ...LATENCY, seed })
    const operator = cluster.client({ name: 'operator' })
    const runs = plans.splice(0, RUNS_PER_CLUSTER).map((plan, at) => play(cluster, operator, `job-${at}`, plan))
    outcomes.push(...(await cluster.until(Promise.all(runs))))
  }
  return outcomes
}

/** Every sequence of this many events. */
export const ordersOf = (length: number): Event[][] =>
  length === 0 ? [[]] : ordersOf(length - 1).flatMap((order) => EVENTS.map((event) => [...order, event]))

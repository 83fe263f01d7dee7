/** Table-driven checks of `tryTake` and `take`, shared by the quick and long tests. Each also asserts the bound. */
import type { LeaseholdError } from '@leasehold/client'
import t, { type Test } from '#tap'
import { Fleet, LATENCY_MS, perSecond } from './fleet.js'

const sum = (counts: readonly { tokens: number }[]): number => counts.reduce((all, { tokens }) => all + tokens, 0)

function sweep<Row>(
  title: string,
  check: (t: Test, fleet: Fleet, row: Row & { readonly members: number }) => Promise<void>,
) {
  return (rows: readonly (Row & { readonly members: number })[]): void => {
    for (const row of rows) {
      t.test(`${title}: ${JSON.stringify(row).replaceAll('"', '')}`, async (t) => {
        const fleet = await Fleet.of(row.members)
        await check(t, fleet, row)
        fleet.assertBound(t)
      })
    }
  }
}

interface TryTakeRow {
  /** Each client makes `calls` calls at once, every `everyMs` on average. */
  readonly everyMs: number
  readonly calls: number
  readonly cost: number
  readonly clients: number
  readonly rate: number
  readonly burst: number
  readonly rounds: number
  /** The pauses vary between half and one and a half times `everyMs`. */
  readonly jitter?: boolean
}

export const tryTakeWithCapacity = sweep<TryTakeRow>(
  'tryTake is not denied while the quota has capacity',
  async (t, fleet, row) => {
    await fleet.set('q', { bandwidths: [perSecond(row.rate, row.burst)] })
    const warmMs = fleet.nowMs + 600
    const deniedAtMs: number[] = []
    const caller = async () => {
      const quota = fleet.client().quota('q')
      for (let round = 0; round < row.rounds; round++) {
        for (let call = 0; call < row.calls; call++)
          if (!fleet.tryTake(quota, row.cost) && fleet.nowMs > warmMs) deniedAtMs.push(fleet.nowMs - warmMs)
        await fleet.sleep(row.everyMs * (row.jitter ? 0.5 + fleet.random.next() : 1))
      }
    }
    await fleet.until(Promise.all(Array.from({ length: row.clients }, caller)), 3_600_000)
    t.equal(deniedAtMs.length, 0, `denied at [${deniedAtMs.slice(0, 5)}]`)
  },
)

interface SaturationRow {
  readonly rate: number
  readonly burst: number
  /** One client per cost. */
  readonly costs: readonly number[]
  readonly loops?: number
  readonly pauseMs?: number
  readonly seconds: number
  /** The limit is imposed by a parent quota, or by a second bandwidth. */
  readonly via?: 'parent' | 'bandwidth'
}

export const saturatedTakes = sweep<SaturationRow>(
  'waiting takes get the full rate, in turn',
  async (t, fleet, row) => {
    const { rate, burst, costs, seconds, via } = row
    const [limit, ample] = [perSecond(rate, burst), { tokens: 1_000_000, perMs: 1_000 }]
    if (via === 'parent') await fleet.set('parent', { bandwidths: [limit] })
    await fleet.set(
      'q',
      via === 'parent' ? { bandwidths: [ample], parent: 'parent' } : { bandwidths: via ? [ample, limit] : [limit] },
    )
    const workers = costs.map((cost) => fleet.worker('q', cost, row.loops, row.pauseMs))
    await fleet.run(Math.min(1_000, 500 * seconds))
    for (const worker of workers) worker.tokens = 0
    await fleet.run(seconds * 1_000)
    // The documented bound: a bucket that has been emptied refills only after a round trip.
    const roundTripMs = 2 * LATENCY_MS + (row.members > 1 ? 4 : 1)
    const largest = Math.max(...costs)
    const achievable = Math.min(rate, burst / (largest / rate + roundTripMs / 1_000))
    const expected = 0.95 * achievable * seconds - 2 * largest
    t.ok(sum(workers) >= expected, `${sum(workers)} tokens of ${rate * seconds}; at least ${Math.round(expected)}`)
    const turns = workers.map(({ tokens }, index) => tokens / costs[index]!)
    const rounds = sum(workers) / costs.reduce((all, cost) => all + cost, 0)
    // Turns are exact if costs are equal and each client is back in the queue before its next turn.
    const exact = costs.every((cost) => cost === largest) && (1_000 * largest * costs.length) / rate > roundTripMs
    const least = exact ? 0.8 * rounds - 1 : 0.25 * rounds
    t.ok(Math.min(...turns) >= least, `each client had from ${Math.min(...turns)} to ${Math.max(...turns)} turns`)
  },
)

interface LargeTakeRow {
  readonly rate: number
  readonly burst: number
  readonly cost: number
  readonly small: number
  readonly rivals: number
  readonly by: 'take' | 'tryTake' | 'admit'
  /** The rivals use a sibling quota. */
  readonly sibling?: boolean
}

export const largeAmongSmall = sweep<LargeTakeRow>(
  'a large take is served beside greedy small ones',
  async (t, fleet, row) => {
    const { rate, burst, cost, small, by } = row
    await fleet.set('q', { bandwidths: [perSecond(rate, burst)], initial: 0 })
    const [own, other] = row.sibling ? ['a', 'b'] : ['q', 'q']
    if (row.sibling)
      for (const name of [own, other]) await fleet.set(name, { bandwidths: [perSecond(rate, burst)], parent: 'q' })
    const rival = () => {
      if (by === 'take') return fleet.worker(other, small)
      const client = fleet.client()
      const count = { tokens: 0 }
      const attempt = async () => {
        if (by === 'tryTake') return fleet.tryTake(client.quota(other), small)
        const { admitted } = await client.admit(other, null, small)
        if (admitted) fleet.record(other, small)
        return admitted
      }
      void (async () => {
        for (;;) {
          if (await attempt()) count.tokens += small
          else await fleet.sleep(Math.max(10, (250 * small) / rate))
        }
      })()
      return count
    }
    const rivals = Array.from({ length: row.rivals }, rival)
    await fleet.run(1_000)
    const [startMs, before] = [fleet.nowMs, sum(rivals)]
    await fleet.until(fleet.take(fleet.client().quota(own), cost), 3_600_000)
    // It waits for the takes ahead of it, and then gets half of the refill.
    const boundMs = (2_000 * (cost + row.rivals * small)) / rate + 500
    t.ok(fleet.nowMs - startMs <= boundMs, `served after ${Math.round(fleet.nowMs - startMs)} ms of ${boundMs}`)
    t.ok(sum(rivals) - before >= cost / 4, `the others got ${sum(rivals) - before} tokens meanwhile`)
  },
)

interface ManyTakesRow {
  readonly takes: number
  readonly rate: number
  readonly burst: number
  readonly end: 'served' | 'ABORTED' | 'QUOTA_EXCEEDED'
}

export const manyTakes = sweep<ManyTakesRow>(
  'concurrent takes end in order',
  async (t, fleet, { takes, rate, burst, end }) => {
    await fleet.set('q', { bandwidths: [perSecond(rate, burst)] })
    const quota = fleet.client().quota('q')
    const controller = new AbortController()
    const options = { signal: controller.signal, timeout: end === 'QUOTA_EXCEEDED' ? 1_000 : 3_600_000 }
    const order: number[] = []
    const outcomes = new Set<string>()
    const all = Array.from({ length: takes }, (_, index) =>
      fleet.take(quota, 1, options).then(
        () => order.push(index),
        (error: LeaseholdError) => outcomes.add(error.code),
      ),
    )
    const startMs = fleet.nowMs
    if (end === 'ABORTED') void fleet.sleep(1_000).then(() => controller.abort())
    await fleet.until(Promise.all(all), 3_600_000)
    t.same([...outcomes], end === 'served' ? [] : [end])
    t.ok(order.every((index, at) => index === at))
    t.ok(fleet.clockReads < 20 * takes + 20_000, `linear work: ${fleet.clockReads} clock reads`)
    const boundMs = end === 'served' ? (1_100 * Math.max(0, takes - burst)) / rate + 250 : 1_010
    t.ok(fleet.nowMs - startMs <= boundMs, `after ${Math.round(fleet.nowMs - startMs)} ms of ${Math.round(boundMs)}`)
    await fleet.run(1_000)
    const nextMs = fleet.nowMs
    await fleet.until(fleet.take(fleet.client().quota('q')))
    t.ok(fleet.nowMs - nextMs <= 1_000 / rate + 50, 'they leave nothing behind that delays another client')
  },
)

interface RaisedLimitRow {
  readonly change: 'raised' | 'parent raised' | 're-created'
}

export const raisedLimit = sweep<RaisedLimitRow>(
  'a higher limit takes effect promptly',
  async (t, fleet, { change }) => {
    const [low, high] = [
      { bandwidths: [{ tokens: 1, perMs: 3_600_000 }] },
      { bandwidths: [{ tokens: 100, perMs: 1_000 }] },
    ]
    const limited = change === 'parent raised' ? 'parent' : 'q'
    await fleet.set(limited, low)
    if (limited === 'parent') await fleet.set('q', { ...high, parent: 'parent' })
    const [taker, trier, waiter, admitter] = [
      fleet.client().quota('q'),
      fleet.client().quota('q'),
      fleet.client().quota('q'),
      fleet.client(),
    ]
    await fleet.until(fleet.take(taker))
    await t.rejects(fleet.until(taker.take()), { code: 'QUOTA_EXCEEDED' })
    t.equal((await fleet.until(admitter.admit('q'))).admitted, false)
    t.equal(fleet.tryTake(trier), false)
    await fleet.run(500)
    if (change === 're-created') await fleet.until(fleet.admin.deleteQuota('q'))
    let served = false
    if (change === 're-created') await fleet.set(limited, high)
    void fleet.take(waiter, 1, { timeout: '2h' }).then(() => {
      served = true
    })
    if (change !== 're-created') {
      await fleet.run(100)
      await fleet.set(limited, high)
    }
    await fleet.run(300)
    await t.resolves(fleet.until(fleet.take(taker, 1, {}), 200), 'take')
    t.equal((await fleet.until(admitter.admit('q'))).admitted, true, 'admit')
    await fleet.run(800)
    t.ok(served, 'a take that was waiting')
    t.ok(fleet.tryTake(trier), 'tryTake')
  },
)

interface MixedRow {
  readonly rate: number
  readonly burst: number
  /** Each cost has three callers: a Node.js client, one that sends plain HTTP requests, and one that polls. */
  readonly costs: readonly number[]
  /** Concurrent takes of each caller. */
  readonly loops: number
  readonly seconds: number
  /** The fraction of takes that are canceled after a random time. */
  readonly cancel?: number
  /** A load balancer sends each poll to the next member. */
  readonly balanced?: boolean
  readonly via?: 'parent' | 'key'
}

export const mixedWaiters = sweep<MixedRow>(
  'Node.js and HTTP callers are all served, in order, at the full rate',
  async (t, fleet, { members, rate, burst, costs, loops, seconds, cancel = 0, balanced, via }) => {
    const bandwidths = [perSecond(rate, burst)]
    if (via === 'parent') await fleet.set('parent', { bandwidths })
    await fleet.set('q', { bandwidths, perKey: via === 'key', parent: via === 'parent' ? via : null })
    const key = via === 'key' ? 'k' : undefined
    const roundMs = (3_000 * costs.reduce((all, cost) => all + cost, 0)) / rate
    const untilMs = fleet.nowMs + seconds * 1_000
    const outcomes = new Set<string>()
    const callers = costs.flatMap((cost) => ['node', 'plain', 'polling'].map((kind) => ({ kind, cost, tokens: 0 })))
    let overtaken = 0
    const running = callers.flatMap((caller, index) => {
      const { kind, cost } = caller
      const quota = fleet.client().quota('q')
      const moves = kind === 'polling' && balanced
      const pollMs = kind === 'polling' ? Math.min(1_000, 100 + Math.ceil(roundMs / 2)) : undefined
      const http = { caller: `c${index}`, members: moves ? [0, 1, 2] : [index + 1], cost, key, pollMs }
      const take = (signal: AbortSignal) =>
        kind === 'node'
          ? fleet.take(quota, cost, { timeout: '1h', signal, ...(key && { key }) }).catch((e: LeaseholdError) => e.code)
          : fleet.httpTake('q', { ...http, signal })
      let [started, newestServed, newestMs] = [0, 0, 0]
      return Array.from({ length: loops }, async () => {
        while (fleet.nowMs < untilMs) {
          const [number, controller] = [++started, new AbortController()]
          if (fleet.random.next() < cancel)
            void fleet.sleep(fleet.random.next() * roundMs * loops).then(() => controller.abort())
          const outcome = await take(controller.signal)
          if (typeof outcome === 'string') outcomes.add(outcome)
          else {
            if (fleet.nowMs <= untilMs) caller.tokens += cost
            if (number > newestServed) [newestServed, newestMs] = [number, fleet.nowMs]
            // A result between two polls arrives a round trip later.
            else if (fleet.nowMs > newestMs + 2 * LATENCY_MS && !moves) overtaken++
          }
        }
      })
    })
    await fleet.until(Promise.all(running), seconds * 1_000 + 4 * loops * roundMs + 5_000)
    t.same([...outcomes], cancel > 0 ? ['ABORTED'] : [], 'every take that was not canceled is served')
    t.equal(overtaken, 0, "each caller's takes are served in order")
    const largest = Math.max(...costs)
    const achievable = Math.min(rate, burst / (largest / rate + (members > 1 ? 0.0045 : 0.0015)))
    const expected = (balanced ? 0.9 : 0.95) * achievable * seconds - largest
    t.ok(sum(callers) >= expected, `${sum(callers)} tokens of ${rate * seconds}; at least ${Math.round(expected)}`)
    const turns = callers.map(({ tokens, cost }) => tokens / cost)
    const rounds = sum(callers) / ((roundMs * rate) / 1_000)
    const least = (costs.length === 1 && cancel === 0 && !balanced ? 0.8 : 0.25) * rounds - 1
    t.ok(Math.min(...turns) >= Math.max(1, least), `turns: ${turns.join(', ')}`)
  },
)

interface PollerRow {
  /** The time between two polls. */
  readonly gapMs: number
  /** A load balancer sends each poll to the next member. */
  readonly balanced?: boolean
  readonly key?: string
}

export const largePoller = sweep<PollerRow>(
  'a take of the whole burst that polls keeps its place and its tokens',
  async (t, fleet, { gapMs, balanced, key }) => {
    await fleet.set('q', { bandwidths: [perSecond(4, 8)], ...(key === undefined ? { initial: 0 } : { perKey: true }) })
    const untilMs = fleet.nowMs + 9_000
    const small = [0, 1].map(async (member) => {
      while (fleet.nowMs < untilMs) await fleet.httpTake('q', { caller: `c${member}`, members: [member], key })
    })
    await fleet.run(300)
    const members = balanced ? [0, 1, 2] : [1]
    const large = fleet.httpTake('q', { caller: 'large', members, cost: 8, key, pollMs: 1_000, gapMs, waitMs: 8_500 })
    t.equal(await fleet.until(large, 9_000), 8)
    await fleet.until(Promise.all(small), 9_000)
  },
)

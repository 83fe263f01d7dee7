/** Random quotas and takes for the `denials` scenario. Limits are sized by their demand, from ample to scarce. */
import type { Client } from '@leasehold/client'
import type { Bandwidth } from '@leasehold/protocol'
import type { Prng } from '../env/prng.js'
import type { Key, Limit, Method, SharedQuota } from './take.js'

const SECOND_MS = 1_000
const HOUR_MS = 3_600_000
/** A rate as a multiple of its demand. 0 stands for a rate that hardly refills during a run. */
const SUPPLIES = [0, 0.3, 0.7, 1.5, 50]
/** A burst as a multiple of the largest cost. */
const BURSTS = [1, 2, 4, 10, 250]
const REGION_RATE: Bandwidth = { tokens: 100, perMs: HOUR_MS, burst: 200 }
const PLAN = 'pro'

export interface Call {
  readonly method: Method
  readonly limits: readonly Limit[]
}

/** Quotas, and the callers that have them to themselves. */
export interface Traffic {
  readonly callers: number
  /** The range of each caller's pause between calls. */
  readonly pauseMs: readonly [min: number, max: number]
  readonly costMax: number
  /** The probability that a caller sends many copies of a call at once. Unless it is 0, the first call does. */
  readonly burstChance: number
  readonly calls: readonly Call[]
  readonly shared: readonly SharedQuota[]
  readonly keys: readonly Key[]
  create(client: Client): Promise<void>
}

/** About one take a second from a large bucket, so that takes meet the return of idle tokens. */
export function sparseTraffic(name: string, rng: Prng): Traffic {
  const quota = { name, rates: [{ tokens: 1_000, perMs: SECOND_MS, burst: 10_000 }], parent: null }
  return {
    callers: 1,
    pauseMs: [900, 1_150],
    costMax: 40,
    burstChance: 0,
    calls: [{ method: rng.pick(['admit', 'admit', 'admit', 'take'] as const), limits: [quota] }],
    shared: [quota],
    keys: [],
    create: async (client) => void (await client.setQuota(name, { bandwidths: quota.rates })),
  }
}

/** Customers share a provider's limit and a region's key. One sends bursts that race for the end of its allowance. */
export function customerTraffic(prefix: string, rng: Prng): Traffic {
  const rates = [{ tokens: 100, perMs: rng.pick([SECOND_MS, HOUR_MS]), burst: rng.pick([30, 100]) }]
  const provider = { name: `${prefix}/provider`, rates, parent: null }
  const customers = createKeys(`${prefix}/customers`, (isPlan) => ({ rates: [], allowance: isPlan ? 100_000 : 3 }))
  const regions = createKeys(`${prefix}/regions`, () => ({ rates: [REGION_RATE], allowance: null }))
  const [free, paying] = customers.keys as [Key, Key]
  return {
    callers: 2,
    pauseMs: [0, 3_000],
    costMax: 2,
    burstChance: 0.2,
    calls: [free, free, paying].map((key) => ({ method: 'takeAll', limits: [key, provider, regions.keys[0]!] })),
    shared: [provider],
    keys: [...customers.keys, ...regions.keys],
    async create(client) {
      await client.setQuota(provider.name, { bandwidths: rates })
      await Promise.all([customers.create(client), regions.create(client)])
    },
  }
}

export function randomTraffic(prefix: string, rng: Prng): Traffic {
  const callers = 1 + rng.int(3)
  const meanPauseMs = rng.pick([150, 400, 1_000])
  const costMax = rng.pick([1, 5, 40])
  const demandPerS = (callers * (1 + costMax) * SECOND_MS) / (2 * meanPauseMs)
  /** `burstMin` is a multiple of the largest cost. A second rate has a longer period. */
  const createRates = (burstMin = 1): Bandwidth[] =>
    (rng.chance(0.3) ? [SECOND_MS, 10 * SECOND_MS] : [SECOND_MS]).map((perMs) => {
      const tokens = Math.ceil((rng.pick(SUPPLIES) * demandPerS * perMs) / SECOND_MS)
      const burst = costMax * Math.max(burstMin, rng.pick(BURSTS))
      return tokens === 0 ? { tokens: burst, perMs: (perMs / SECOND_MS) * HOUR_MS, burst } : { tokens, perMs, burst }
    })
  const parent = rng.chance(0.4) ? { name: `${prefix}/parent`, rates: createRates(2), parent: null } : null
  const [one, sibling] = ['one', 'sibling'].map(
    (name): SharedQuota => ({ name: `${prefix}/${name}`, rates: createRates(), parent }),
  ) as [SharedQuota, SharedQuota]
  const shared = [...(parent === null ? [] : [parent]), one, sibling]
  const rated = createKeys(`${prefix}/rated`, () => ({ rates: createRates(), allowance: null }))
  const hasRates = rng.chance(0.5)
  const metered = createKeys(`${prefix}/metered`, (isPlan) => ({
    rates: hasRates ? createRates() : [],
    allowance: costMax * rng.pick(isPlan ? [40, 100_000] : [3, 10]),
  }))
  const alone = (limits: readonly Limit[], ...methods: Method[]) =>
    methods.map((method) => limits.map((limit): Call => ({ method, limits: [limit] })))
  const together = (these: readonly Limit[], other: Limit) =>
    these.map((limit): Call => ({ method: 'takeAll', limits: rng.chance(0.5) ? [limit, other] : [other, limit] }))
  const byKey = (keys: readonly Key[]) => alone(keys, 'admit', 'take', 'take upTo', 'reserve')
  const fromShared = alone([one, one, rng.pick(shared)], 'admit', 'take', 'take upTo', 'tryTake')
  const groups = rng.pick([
    fromShared,
    [...fromShared, together([one], sibling)],
    [...byKey(rated.keys), together(rated.keys.slice(1), rated.keys[0]!)],
    [...byKey(metered.keys), together(metered.keys, rated.keys[0]!)],
    [together(metered.keys, one), together(metered.keys, one), together(rated.keys, one), ...alone([one], 'admit')],
  ])
  // Each kind of call is left out of half of the runs, because the margins for one can hide the faults of another.
  const enabled = groups.filter(() => rng.chance(0.5))
  return {
    callers,
    pauseMs: [0, 2 * meanPauseMs],
    costMax,
    burstChance: rng.pick([0, 0.03]),
    calls: enabled.length > 0 ? enabled.flat() : rng.pick(groups),
    shared,
    keys: [...rated.keys, ...metered.keys],
    async create(client) {
      for (const { name, rates, parent } of shared) {
        const share = parent && { parent: parent.name, weight: 1 + rng.int(3), guaranteedPercent: rng.pick([0, 30]) }
        await client.setQuota(name, { bandwidths: rates, ...share })
      }
      await Promise.all([rated.create(client), metered.create(client)])
    },
  }
}

/** A per-key quota with three keys: one without a plan, one that is assigned a plan, and one whose takes name it. */
function createKeys(quota: string, createLimits: (isPlan: boolean) => Pick<Key, 'rates' | 'allowance'>) {
  const [basic, larger] = [createLimits(false), createLimits(true)]
  const specOf = ({ rates, allowance }: typeof basic) => ({
    bandwidths: rates,
    allowances: allowance === null ? [] : [`${allowance}/month` as const],
  })
  const keys: readonly Key[] = [
    { quota, key: 'free', ...basic },
    { quota, key: 'assigned', ...larger },
    { quota, key: 'named', plan: PLAN, ...larger },
  ]
  const create = async (client: Client): Promise<void> => {
    await client.setQuota(quota, { perKey: true, ...specOf(basic), plans: { [PLAN]: specOf(larger) } })
    await client.setKeyPlan(quota, 'assigned', PLAN)
  }
  return { keys, create }
}

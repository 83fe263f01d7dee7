/** Updates of a quota's spec: the shared vectors, and the inputs that only JavaScript has. */
import { readFileSync } from 'node:fs'
import { checkQuotaSpec, type QuotaUpdate, updateQuotaSpec, withoutAllowanceDefaults } from '@leasehold/protocol'
import t from '#tap'

interface Vectors {
  readonly quotas: Readonly<Record<string, object>>
  readonly updates: readonly { name: string; quota: string; update: QuotaUpdate; changes?: object; error?: string }[]
}

const { quotas, updates }: Vectors = JSON.parse(
  readFileSync(new URL('../../../protocol/vectors/updates.json', import.meta.url), 'utf8'),
)
const stored = (spec: unknown) => withoutAllowanceDefaults(checkQuotaSpec(spec))

t.test('the vectors pass, and a repeated update changes nothing', async (t) => {
  for (const { name, quota, update, changes, error } of updates) {
    const apply = (before: unknown) => stored(updateQuotaSpec(stored(before), update))
    if (error === undefined) {
      const expected = stored({ ...quotas[quota], ...changes })
      t.same([apply(quotas[quota]), apply(expected)], [expected, expected], name)
    } else t.throws(() => apply(quotas[quota]), { code: 'INVALID_ARGUMENT', message: new RegExp(error) }, name)
  }
})

t.test('a removed allowance is explicit, and a quota that never had one gets no such field', async (t) => {
  t.same(updateQuotaSpec(stored(quotas.tiers), { removeAllowances: ['day', 'month'] }).allowances, [])
  t.same(updateQuotaSpec(stored(quotas.shared), { weight: undefined, plans: { a: undefined } }), stored(quotas.shared))
})

t.test('a rate may be an object', async (t) => {
  const burstAfter = (burst?: number) =>
    updateQuotaSpec(stored(quotas.tiers), { bandwidths: [{ tokens: 9, perMs: 1_000, burst }] }).bandwidths[1]!.burst
  t.same([burstAfter(), burstAfter(9)], [20, 9])
})

t.test('a value of the wrong type is never taken for an empty update', async (t) => {
  for (const [update, message] of [
    [null, /^the update must be a plain object/],
    ['120/m', /^the update must be a plain object/],
    [{ plans: new Map([['pro', null]]) }, /^plans must be a plain object/],
    [{ plans: { pro: ['1/s'] } }, /^plans.pro must be a plain object/],
    [{ bandwidths: '120/m' }, /^bandwidths must be/],
    [{ keys: [[7, null]] }, /^keys\[0\]\[0\] must be/],
    [{ keys: [['k']] }, /^keys\[0\] must be a \[key, quota name or null\] pair/],
    [{ keys: Array(2).fill(['k', null]) }, /twice/],
  ] as const)
    t.throws(() => updateQuotaSpec(stored(quotas.tiers), update as never), { code: 'INVALID_ARGUMENT', message })
})

t.test('rates are pointed to bandwidths', async (t) => {
  const update = (given: object) => () => updateQuotaSpec(stored(quotas.tiers), given)
  t.throws(update({ rates: ['1/s'] }), { message: 'rates is not a quota field: did you mean bandwidths?' })
  t.throws(update({ plans: { pro: { removeRates: ['s'] } } }), { message: /did you mean removeBandwidths\?$/ })
})

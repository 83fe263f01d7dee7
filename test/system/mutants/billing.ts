/** Mutants of expiring reservations, abandoned takes and plans that change at renewal. The simulated quarter must catch each. */
import type { Mutant } from './mutant.js'

const QUARTER = { tests: ['test/system/simulation/quarter/quarter.long.ts'], timeoutMs: 600_000 }
const LATE_SETTLE = 'adjust(state, named, named.tokens + difference, 0)'
const IS_DUE = 'row.pending.atMs <= dateMs'

export const billingMutants: readonly Mutant[] = [
  {
    name: 'billing: an expiry refunds nothing',
    violates: "a killed process's estimate comes back",
    find: 'close(state, open, -open.tokens, false)',
    replace: 'state.reservations.remove(open.id)',
    ...QUARTER,
  },
  {
    name: 'billing: a reservation expires early',
    violates: 'an estimate stays charged for its ttl',
    find: '[state.nextToken(), state.time.nowMs + ttlMs]',
    replace: '[state.nextToken(), state.time.nowMs + Math.ceil(ttlMs / 2)]',
    ...QUARTER,
  },
  {
    name: 'billing: a late settle refunds again',
    violates: 'no reservation is refunded twice',
    find: LATE_SETTLE,
    replace: 'adjust(state, named, difference, named.tokens)',
    ...QUARTER,
  },
  {
    name: 'billing: a late settle uses the current plan',
    violates: 'a settle is billed under the plan of its reservation',
    find: LATE_SETTLE,
    replace:
      'adjust(state, { ...named, plan: state.keyPlans.get(named.quota, named.key) ?? named.plan }, named.tokens + difference, 0)',
    ...QUARTER,
  },
  {
    name: 'billing: a repeat after 10 minutes settles again',
    violates: 'a reservation is settled once within its ttl',
    find: 'state.time.nowMs < named.expiresMs',
    replace: 'state.time.nowMs < 0',
    ...QUARTER,
  },
  {
    name: "billing: a cancel omits its reservation's ttl",
    violates: 'an abandoned reservation is refunded at once',
    find: 'firstSentMs, ...expiry }',
    replace: 'firstSentMs, ...(expiry && {}) }',
    ...QUARTER,
  },
  {
    name: 'billing: a take with a shared item is not canceled',
    violates: 'an abandoned take is refunded to each of its allowances',
    find: 'take.mode > TAKE.upTo || take.items.every(({ key }) => key === null)',
    replace: 'take.mode > TAKE.upTo || take.items.some(({ key }) => key === null)',
    ...QUARTER,
  },
  {
    name: 'billing: one abandoned take refunds its whole batch',
    violates: 'an admitted take stays charged',
    find: 'this.#refund(unused, first.plan',
    replace: 'this.#refund(admission.taken, first.plan',
    ...QUARTER,
  },
  {
    name: 'billing: a pending plan applies 10 ms early',
    violates: 'a pending plan applies from its instant',
    find: IS_DUE,
    replace: `${IS_DUE} + 10`,
    ...QUARTER,
  },
  {
    name: 'billing: a pending plan applies 10 ms late',
    violates: 'one payment buys one allowance',
    find: IS_DUE,
    replace: `${IS_DUE} - 10`,
    ...QUARTER,
  },
  {
    name: 'billing: a subscription keeps the pending plan',
    violates: 'a new payment is not canceled by an earlier notice',
    find: 'assignPlan(state, quota, key, plan, principal) anchors.set(',
    replace: `const kept = state.keyPlans.pending(quota, key)
      assignPlan(state, quota, key, plan, principal)
      if (kept !== null) state.keyPlans.set(quota, key, plan, kept)
      anchors.set(`,
    ...QUARTER,
  },
  {
    name: 'billing: assigning the same plan undoes a notice',
    violates: 'an import or a repeated webhook keeps the pending plan',
    find: 'plan === null || plan !== keyPlans.get(name, key)',
    replace: 'keyPlans.get(name, key) !== undefined',
    ...QUARTER,
  },
]

/**
 * How often a served request may be charged. A client sends a take again if its reply is late, and only an allowance
 * recognizes the repeat. So on a slow machine any take from a rate may be charged again. In the gate, a request to a
 * rate therefore either costs little, or costs TOKENS and must be denied. Only the soak counts a rate's tokens.
 */
import type { Feature, LimitedApi, QuotaScenario } from './limited-api.js'

/** How often each of this many requests was charged, on average. Scenarios return it as `charged`. */
export async function chargesOf(api: LimitedApi, requests: number): Promise<string> {
  const times = (await api.billed()) / requests
  if (times === 1) return 'once'
  return times < 1 ? 'less than once' : times <= 2 ? 'at most twice' : 'more than twice'
}

export const expectedCharges = (feature: Feature): string | RegExp =>
  feature === 'allowance' ? 'once' : /^once$|twice$/

/** The soak's stricter copy of a rate's scenario. */
export const chargedAtMostTwice = (scenario: QuotaScenario): QuotaScenario => ({
  ...scenario,
  name: `${scenario.name}, and is charged at most twice`,
  soak: true,
  expected: { ...scenario.expected, charged: /^(once|at most twice)$/ },
})

/** For a scenario that counts tokens. */
export const soakIfRate = (scenario: QuotaScenario): QuotaScenario =>
  scenario.feature === 'rate' ? { ...scenario, soak: true } : scenario

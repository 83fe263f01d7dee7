/** Checks a history key by key. Each key is a separate object, so the history is linearizable if every key is. */
import { findCounterexample, formatCounterexample } from './counterexample.js'
import type { History } from './history.js'
import type { Model } from './model.js'
import { type SearchLimits, search } from './search.js'

export interface CheckResult {
  readonly verdict: 'linearizable' | 'not linearizable' | 'unknown'
  /** The keys that are not linearizable, as JSON. */
  readonly bad: readonly string[]
  readonly unknown: readonly string[]
  readonly steps: number
  /** Output lines with a counterexample for each of the first few bad keys. */
  readonly reasons: readonly string[]
}

/** How many bad keys get a counterexample. The rest are only listed. */
const EXPLAINED_MAX = 5

export function checkLinearizability<State, Action>(
  model: Model<State, Action>,
  history: Pick<History<Action>, 'byKey'>,
  limits: SearchLimits,
): CheckResult {
  const bad: string[] = []
  const unknown: string[] = []
  const reasons: string[] = []
  let steps = 0
  for (const [key, operations] of history.byKey) {
    const result = search(model, operations, limits)
    steps += result.steps
    if (result.verdict === 'unknown') unknown.push(key)
    if (result.verdict !== 'not linearizable') continue
    bad.push(key)
    if (bad.length <= EXPLAINED_MAX)
      reasons.push(...formatCounterexample(model, key, findCounterexample(model, operations, result, limits)))
  }
  const verdict = bad.length > 0 ? 'not linearizable' : unknown.length > 0 ? 'unknown' : 'linearizable'
  return { verdict, bad, unknown, steps, reasons }
}

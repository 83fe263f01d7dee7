/** A brute-force linearizability check that tries every order. The tests compare the real search with it. */
import type { Model } from './model.js'
import type { Operation } from './operation.js'

export function bruteForce<State, Action>(
  model: Model<State, Action>,
  operations: readonly Operation<Action>[],
): boolean {
  const isKnown = (operation: Operation<Action>): boolean => operation.endedAt !== Number.POSITIVE_INFINITY
  const canOrder = (state: State, fromMs: number, remaining: readonly Operation<Action>[]): boolean => {
    const required = remaining.filter(isKnown)
    if (required.length === 0) return true
    const firstEnd = Math.min(...required.map(({ endedAt }) => endedAt))
    const untilMs = Math.min(...required.map(({ endedMs }) => endedMs))
    return remaining.some((operation) => {
      if (operation.calledAt > firstEnd) return false
      const sinceMs = Math.max(fromMs, operation.calledMs)
      const states = model.step(state, operation.action, {
        fromMs: sinceMs,
        untilMs: Math.min(untilMs, operation.endedMs),
      })
      const rest = remaining.filter((other) => other !== operation)
      const nextFromMs = model.isReadOnly(operation.action) ? fromMs : sinceMs
      return states.some((next) => canOrder(next, nextFromMs, rest))
    })
  }
  return canOrder(model.initial, Number.NEGATIVE_INFINITY, operations)
}

/**
 * Shrinks a non-linearizable history to a small counterexample. As long as the check still fails, it drops reads and
 * gives other operations an unknown outcome. Both steps only remove constraints, so the remaining operations cannot be
 * ordered regardless of what the others did.
 */
import type { Model } from './model.js'
import type { Operation } from './operation.js'
import { type Bounds, type Finding, search } from './search.js'

export interface Reason<Act> {
  /** The operations that cannot be ordered, in call order. */
  readonly operations: readonly Operation<Act>[]
  readonly others: number
  /** Descriptions of the states in which the search of `operations` alone gets stuck. May be empty. */
  readonly states: readonly string[]
  readonly stuckAt: Operation<Act>
}

/** Each shrink attempt may use twice the steps of the original search, and at least this many. */
const STEPS_A_TRY_MIN = 200_000

export function explain<State, Act>(
  model: Model<State, Act>,
  operations: readonly Operation<Act>[],
  found: Finding<State, Act> & { verdict: 'not linearizable' },
  bounds: Bounds,
): Reason<Act> {
  let last = found
  const tryBounds = { stepsMax: Math.max(STEPS_A_TRY_MIN, 2 * found.steps), over: bounds.over }
  let steps = 0
  const stillFails = (strict: readonly Operation<Act>[], weak: readonly Operation<Act>[]): boolean => {
    if (bounds.over() || steps > bounds.stepsMax) return false
    const finding = search(model, [...strict, ...weak], tryBounds)
    steps += finding.steps
    if (finding.verdict !== 'not linearizable') return false
    last = finding
    return true
  }
  const end = found.stuckAt.endedAt
  const before = operations.filter(({ calledAt }) => calledAt < end)
  let weak = before.filter(({ endedAt }) => endedAt === Number.POSITIVE_INFINITY)
  let strict = before.filter(({ endedAt }) => endedAt !== Number.POSITIVE_INFINITY)
  const reduce = (those: (one: Operation<Act>) => boolean): void => {
    const chosen = strict.filter(those)
    // Halve the chunk size in each pass, so that large unrelated ranges go first.
    for (let size = chosen.length; size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2)) {
      for (let from = 0; from < chosen.length; ) {
        const piece = new Set(chosen.slice(from, from + size))
        const rest = strict.filter((one) => !piece.has(one))
        const weaker = [...weak, ...[...piece].flatMap((one) => weakened(model, one))]
        if (rest.length > 0 && stillFails(rest, weaker)) {
          strict = rest
          weak = weaker
          chosen.splice(from, size)
        } else from += size
      }
    }
  }
  // Reads go first: dropping them is free, whereas each unknown outcome makes the search longer.
  reduce((one) => model.observes(one.act))
  reduce((one) => !model.observes(one.act))
  const { stuckAt } = last
  // Report states only if the remaining operations alone get stuck at the same place. The others could cause any state.
  const alone = search(model, strict, tryBounds)
  const same = alone.verdict === 'not linearizable' && alone.stuckAt === stuckAt
  return {
    operations: [...strict].sort((a, b) => a.calledAt - b.calledAt),
    others: operations.length - strict.length,
    states: same ? alone.states.map((state) => model.describeState(state)) : [],
    stuckAt,
  }
}

function weakened<State, Act>(model: Model<State, Act>, one: Operation<Act>): Operation<Act>[] {
  if (model.observes(one.act)) return []
  const never = Number.POSITIVE_INFINITY
  return [{ ...one, act: model.forgotten(one.act), endedAt: never, endedMs: never }]
}

/** Formats a counterexample as output lines. */
export function reasonText<State, Act>(model: Model<State, Act>, key: string, reason: Reason<Act>): string[] {
  const { operations, others, states, stuckAt } = reason
  const rest = others === 0 ? '' : `, regardless of the other ${others}`
  const where =
    states.length === 0
      ? 'the search gets stuck when '
      : `the search gets stuck when the state is ${states.join(', or ')} and `
  const of = key === '' ? 'the history' : `key ${key}`
  const many =
    operations.length === 1 ? 'this operation has no valid position' : `these ${operations.length} operations have no valid order`
  return [
    `${of}: ${many}${rest}:`,
    ...operations.map((one) => `  lines ${one.calledAt} to ${one.endedAt}: ${subject(one)} ${model.describe(one.act)}`),
    `  ${where}${subject(stuckAt)} ${model.describe(stuckAt.act)}`,
  ]
}

const subject = ({ process }: { process: number | string }): string => `process ${JSON.stringify(process)}`

/** Checks a chaos run: the clients' requests and reads, and the members' event histories. */
import type { ChainedEvent } from '@leasehold/protocol'
import { checkKillHistory, collectTerms } from '../kill/checker.js'
import { checkLinearizability } from '../linearizability/check.js'
import { pairOperations } from '../linearizability/history.js'
import { checkLeaseEvents } from '../linearizability/lease-events.js'
import { readLines } from '../linearizability/lines.js'
import { MODELS } from '../linearizability/models.js'
import { type ChaosHistory, formatHistory } from './history.js'
import { ttlMsOf } from './load.js'

const STEPS_MAX = 2_000_000

export interface ChaosResult {
  readonly violations: readonly string[]
  /** The input for each model, in the format that `npm run check-history` reads. */
  readonly lines: Readonly<Record<'lease' | 'register', string>>
  readonly operations: number
}

/** `histories` holds each member's complete event history. */
export function checkChaos(
  history: ChaosHistory,
  histories: ReadonlyMap<string, readonly ChainedEvent[]>,
): ChaosResult {
  const violations: string[] = [...compareHistories(histories)]
  const [events = []] = histories.values()
  const { requests, reads } = history
  violations.push(...checkKillHistory({ requests, reads, events }))
  violations.push(...checkLeaseEvents(events, collectTerms(requests)).map((violation) => `events: ${violation}`))
  const lines = { lease: '', register: '' }
  let operations = 0
  for (const model of ['lease', 'register'] as const) {
    lines[model] = formatHistory(model, history, ({ name }) => ttlMsOf(name))
    const result = checkModel(model, lines[model])
    violations.push(...result.violations)
    operations += result.operations
  }
  return { violations, lines, operations }
}

export function checkModel(model: 'lease' | 'register', text: string): { violations: string[]; operations: number } {
  const { lines, errors } = readLines(new TextEncoder().encode(text))
  const paired = pairOperations(lines, MODELS[model]!)
  const inputErrors = [...errors, ...paired.errors].map(({ line, message }) => `${model}: line ${line}: ${message}`)
  if (inputErrors.length > 0) return { violations: inputErrors, operations: 0 }
  const limits = { stepsMax: STEPS_MAX, timedOut: () => false }
  const { verdict, reasons, unknown } = checkLinearizability(MODELS[model]!, paired.history, limits)
  const { operations } = paired.history
  if (verdict === 'linearizable') return { violations: [], operations }
  if (verdict === 'unknown')
    return { violations: [`${model}: search limit reached for ${unknown.join(' ')}`], operations }
  return { violations: [`${model}: not linearizable`, ...reasons], operations }
}

/** Checks that all members have the same events, hash for hash. */
export function compareHistories(
  histories: ReadonlyMap<string, readonly Pick<ChainedEvent, 'seq' | 'hash'>[]>,
): string[] {
  const violations: string[] = []
  const [first, ...rest] = histories
  if (first === undefined || first[1].length === 0) return ['history: no events']
  for (const [member, events] of rest) {
    const [other, otherEvents] = first
    if (events.length !== otherEvents.length)
      violations.push(`history: ${member} has ${events.length} events, ${other} has ${otherEvents.length}`)
    const at = events.findIndex(({ hash }, i) => i < otherEvents.length && hash !== otherEvents[i]!.hash)
    if (at >= 0) violations.push(`history: event ${events[at]!.seq} of ${member} differs from that of ${other}`)
  }
  return violations
}

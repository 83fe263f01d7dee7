/** Checks a chaos run: the clients' requests and reads, and the members' event histories. */
import type { ChainedEvent } from '@leasehold/protocol'
import { judge as judgeAudit } from '../kill/checker.js'
import { judge as judgeOrder } from '../linearizability/check.js'
import { pairUp } from '../linearizability/history.js'
import { readLines } from '../linearizability/lines.js'
import { MODELS } from '../linearizability/models.js'
import { type ChaosHistory, linesOf } from './history.js'
import { ttlMsOf } from './load.js'

const STEPS_MAX = 2_000_000
const MS_MAX = 60_000

export interface Judged {
  readonly found: readonly string[]
  /** The input for each model, in the format that `npm run check-history` reads. */
  readonly lines: Readonly<Record<'lease' | 'register', string>>
  readonly operations: number
}

/** `histories` holds each member's complete event history. `now` is a monotonic clock for the search's time limit. */
export function judgeChaos(
  history: ChaosHistory,
  audits: ReadonlyMap<string, readonly ChainedEvent[]>,
  now: () => number,
): Judged {
  const found: string[] = [...equalAudits(audits)]
  const [events = []] = audits.values()
  const { asked, looks } = history
  found.push(...judgeAudit({ asked, looks, events }))
  const lines = { lease: '', register: '' }
  let operations = 0
  for (const model of ['lease', 'register'] as const) {
    lines[model] = linesOf(model, history, ({ name }) => ttlMsOf(name))
    const judged = order(model, lines[model], now)
    found.push(...judged.found)
    operations += judged.operations
  }
  return { found, lines, operations }
}

function order(model: 'lease' | 'register', text: string, now: () => number): { found: string[]; operations: number } {
  const { lines, faults } = readLines(new TextEncoder().encode(text))
  const paired = pairUp(lines, MODELS[model]!)
  const bad = [...faults, ...paired.faults].map(({ line, says }) => `${model}: line ${line}: ${says}`)
  if (bad.length > 0) return { found: bad, operations: 0 }
  const endMs = now() + MS_MAX
  const bounds = { stepsMax: STEPS_MAX, over: () => now() > endMs }
  const { verdict, reasons, unknown } = judgeOrder(MODELS[model]!, paired.history, bounds)
  const { operations } = paired.history
  if (verdict === 'linearizable') return { found: [], operations }
  if (verdict === 'unknown') return { found: [`${model}: search limit reached for ${unknown.join(' ')}`], operations }
  return { found: [`${model}: not linearizable`, ...reasons], operations }
}

/** Checks that all members have the same events, hash for hash. */
export function equalAudits(audits: ReadonlyMap<string, readonly Pick<ChainedEvent, 'seq' | 'hash'>[]>): string[] {
  const found: string[] = []
  const [first, ...rest] = audits
  if (first === undefined || first[1].length === 0) return ['history: no events']
  for (const [member, events] of rest) {
    const [other, theirs] = first
    if (events.length !== theirs.length)
      found.push(`history: ${member} has ${events.length} events, ${other} has ${theirs.length}`)
    const at = events.findIndex(({ hash }, i) => i < theirs.length && hash !== theirs[i]!.hash)
    if (at >= 0) found.push(`history: event ${events[at]!.seq} of ${member} differs from that of ${other}`)
  }
  return found
}

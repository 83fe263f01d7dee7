/** The last runs of a job: how each result looks, and the axes of the chart of their durations. */
import { formatDay, formatTick } from '../../ui/format.js'
import type { Condition, Job } from './model.js'

export type Run = NonNullable<Job['runs']>[number]

export interface Result extends Condition {
  /** An SVG path in a square of 12 units, so that color is not the only difference. */
  readonly symbol: string
}

const STOPPED: Result = { label: 'Stopped', symbol: 'M2.5 6h7' }
const RESULTS = new Map<string, Result>([
  ['succeeded', { label: 'Succeeded', tone: 'good', symbol: 'M2 6.5l3 3 5-7' }],
  ['failed', { label: 'Failed', tone: 'bad', symbol: 'M2.5 2.5l7 7M9.5 2.5l-7 7' }],
  ['running', { label: 'Running', tone: 'info', symbol: 'M2 2l4 4-4 4M6.5 2l4 4-4 4' }],
  ['stopped', STOPPED],
])

/** A result that only newer members know is shown as it is. */
export const resultOf = ({ result }: Run): Result => RESULTS.get(result) ?? { ...STOPPED, label: result }

/** For a run that has not ended, the time so far. The reader's clock may be behind the leader's. */
export const durationMsOf = ({ durationMs, start }: Run, nowMs: number): number =>
  durationMs ?? Math.max(0, Math.floor((nowMs - Date.parse(start)) / 1_000) * 1_000)

const [SECOND, MINUTE, HOUR, DAY] = [1_000, 60_000, 3_600_000, 86_400_000]
const times = (unitMs: number, counts: number[]): number[] => counts.map((count) => count * unitMs)
const LINEAR_STEPS_MS = [
  ...[1, 2, 5, 10, 20, 50, 100, 200, 500],
  ...times(SECOND, [1, 2, 5, 10, 15, 30]),
  ...times(MINUTE, [1, 2, 5, 10, 15, 30]),
  ...times(HOUR, [1, 2, 6, 12]),
]
const LINEAR_STEPS_MAX = 4
const LOG_TICKS_MS = [0, 10, SECOND, MINUTE, HOUR, DAY, 30 * DAY]
/** On a linear scale, a bar below this share of the longest has no readable height. */
const FLAT_SHARE = 0.02

export interface DurationScale {
  readonly isLogarithmic: boolean
  readonly ticksMs: readonly number[]
  /** From 0 at the bottom of the chart to 1 at its top. */
  readonly heightOf: (ms: number) => number
}

/** Linear, which shows a trend best, unless that would flatten over a third of the bars. */
export function durationScaleOf(durationsMs: readonly number[]): DurationScale {
  const longestMs = Math.max(1, ...durationsMs)
  const flat = durationsMs.filter((ms) => ms < longestMs * FLAT_SHARE).length
  if (longestMs >= SECOND && flat > Math.max(1, durationsMs.length / 3)) {
    const heightOf = (ms: number): number => Math.log1p(ms) / Math.log1p(longestMs)
    return { isLogarithmic: true, ticksMs: LOG_TICKS_MS.filter((ms) => ms <= longestMs), heightOf }
  }
  const leastMs = longestMs / LINEAR_STEPS_MAX
  const stepMs = LINEAR_STEPS_MS.find((ms) => ms >= leastMs) ?? Math.ceil(leastMs / DAY) * DAY
  const steps = Math.ceil(longestMs / stepMs)
  const ticksMs = Array.from({ length: steps + 1 }, (_, step) => step * stepMs)
  return { isLogarithmic: false, ticksMs, heightOf: (ms) => ms / (steps * stepMs) }
}

/** A label for each start, oldest first, as precise as their range requires. If only `fit` have room, the others are empty. */
export function startLabelsOf(startsMs: readonly number[], fit: number): string[] {
  const rangeMs = Math.max(...startsMs) - Math.min(...startsMs)
  const every = Math.ceil(startsMs.length / Math.max(1, fit))
  return startsMs.map((ms, at) => {
    if ((startsMs.length - 1 - at) % every !== 0) return ''
    return rangeMs >= DAY ? formatDay(ms) : formatTick(ms, rangeMs >= HOUR ? MINUTE : SECOND)
  })
}

/** Collects a polled value into a time series. Members keep no history of quotas, so it starts when the page opens. */
import { useRef } from 'preact/hooks'
import type { Poll } from '../../api/use-poll.js'

const WINDOW_MS = 300_000
/** A longer time without a sample, as in a hidden tab or an outage, is drawn as a gap. */
const GAP_MS = 10_000
/** The time axis grows from this span to the whole window. */
export const SPAN_MS_MIN = 60_000

export interface Samples {
  readonly times: readonly number[]
  readonly values: readonly (number | null)[]
}

export function useSamples<T>({ data, requestedAt }: Poll<T>, read: (data: T) => number): Samples {
  const samples = useRef<[time: number, value: number | null][]>([])
  const time = performance.timeOrigin + requestedAt
  const [last] = samples.current.at(-1) ?? []
  if (data !== undefined && time !== last) {
    if (last !== undefined && time - last > GAP_MS) samples.current.push([last + 1, null])
    samples.current = [...samples.current.filter(([at]) => at > time - WINDOW_MS), [time, read(data)]]
  }
  return { times: samples.current.map(([at]) => at), values: samples.current.map(([, value]) => value) }
}

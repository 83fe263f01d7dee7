/** What `overload` shows as curves: how much is served, and how soon, over what is offered. */
import type { Line, Picture } from '../report/svg-chart.js'

/** What was seen at one load. */
export interface Point {
  readonly offeredPerS: number
  readonly goodputPerS: number
  /** Of what was let in. */
  readonly p99Ms: number
}

/** `perS`: what the member can do. */
export function pictures(perS: number, library: readonly Point[], others: readonly Point[]): Picture[] {
  const lines = (of: (point: Point) => number): Line[] =>
    [
      { name: 'clients of the library', points: library },
      { name: 'sessions that do not cooperate', points: others },
    ].map(({ name, points }) => ({ name, points: points.map((point) => [point.offeredPerS, of(point)] as const) }))
  const x = { label: 'offered, cycles a second', scale: 'log' } as const
  const marks = [{ at: perS, name: 'C' }]
  return [
    {
      title: 'Goodput over offered load',
      x,
      y: { label: 'served, cycles a second' },
      lines: lines((p) => p.goodputPerS),
      marks,
    },
    {
      title: 'p99 over offered load',
      x,
      y: { label: 'p99 of what was let in, ms' },
      lines: lines((p) => p.p99Ms),
      marks,
    },
  ]
}

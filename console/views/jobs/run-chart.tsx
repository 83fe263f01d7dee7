/** A bar for the duration of each run, oldest first. A symbol above it gives the result, also if the bar is flat. */
import type { JSX } from 'preact'
import { useRef } from 'preact/hooks'
import type uPlot from 'uplot'
import { formatDuration, formatTime } from '../../ui/format.js'
import { type PlotOptions, type PlotTheme, usePlot } from '../../ui/plot.js'
import {
  type DurationScale,
  durationMsOf,
  durationScaleOf,
  type Result,
  type Run,
  resultOf,
  startLabelsOf,
} from './run-model.js'

/** Sizes are in CSS pixels. */
const HEIGHT = 220
const BAR = { widthMax: 44, share: 0.62, heightMin: 2 }
const SYMBOL = { size: 12, gap: 4 }
const LABEL_WIDTH = 68
const CHARACTER_WIDTH = 8

interface Bars {
  readonly bars: readonly { readonly run: Run; readonly ms: number }[]
  readonly scale: DurationScale
}

/** `runs` are newest first, and not empty. */
export function RunChart({ runs, noun, nowMs }: { runs: readonly Run[]; noun: string; nowMs: number }): JSX.Element {
  const bars = runs.toReversed().map((run) => ({ run, ms: durationMsOf(run, nowMs) }))
  const durationsMs = bars.map(({ ms }) => ms)
  const scale = durationScaleOf(durationsMs)
  const latest = useRef<Bars>({ bars, scale })
  latest.current = { bars, scale }
  const { host, hovered } = usePlot({
    height: HEIGHT,
    shape: '',
    options: (theme) => plotOptions(() => latest.current, theme),
    data: [bars.map((_, at) => at), durationsMs.map(scale.heightOf)],
  })
  const results = [...new Map(runs.map((run) => [run.result, resultOf(run)]))].map(([key, result]) => ({
    ...result,
    count: runs.filter((run) => run.result === key).length,
  }))
  const counts = results.map(({ label, count }) => `${count} ${label.toLowerCase()}`)
  const range = `Shortest ${formatDuration(Math.min(...durationsMs))}, longest ${formatDuration(Math.max(...durationsMs))}`
  const pointed = bars[hovered ?? -1]
  return (
    <div class="chart run-chart">
      <ul class="legend">
        {results.map((result) => (
          <li key={result.label}>
            <ResultSymbol result={result} /> {result.label} <strong>{result.count}</strong>
          </li>
        ))}
        <li class="at">
          {pointed === undefined
            ? `Duration${scale.isLogarithmic ? ' (log scale)' : ''}, oldest first`
            : `${formatDuration(pointed.ms)} from ${formatTime(pointed.run.start)}`}
        </li>
      </ul>
      <div
        ref={host}
        role="img"
        aria-label={`The duration of each ${noun}: ${counts.join(', ')}. ${range}.`}
        style={{ height: `${HEIGHT}px` }}
      />
    </div>
  )
}

function ResultSymbol({ result: { tone, symbol } }: { result: Result }): JSX.Element {
  return (
    <svg class={`run-symbol ${tone ?? ''}`} viewBox="0 0 12 12" aria-hidden="true">
      <path d={symbol} />
    </svg>
  )
}

function plotOptions(read: () => Bars, theme: PlotTheme): PlotOptions {
  const startsMs = (): number[] => read().bars.map(({ run }) => Date.parse(run.start))
  return {
    padding: [SYMBOL.size + 2 * SYMBOL.gap, 16, 0, 0],
    scales: { x: { time: false, range: () => [-0.5, read().bars.length - 0.5] }, y: { range: [0, 1] } },
    axes: [
      {
        ...theme.xAxis,
        space: 1,
        splits: () => read().bars.map((_, at) => at),
        values: ({ bbox }) => startLabelsOf(startsMs(), Math.floor(bbox.width / devicePixelRatio / LABEL_WIDTH)),
      },
      {
        ...theme.yAxis,
        size: (_, labels) => CHARACTER_WIDTH * (1 + Math.max(0, ...(labels ?? []).map(({ length }) => length))),
        splits: () => read().scale.ticksMs.map(read().scale.heightOf),
        values: () => read().scale.ticksMs.map((ms) => (ms === 0 ? '0' : formatDuration(ms))),
      },
    ],
    // uPlot's own bars have no minimum height and no symbols.
    series: [{}, { paths: () => null, points: { show: false } }],
    hooks: { draw: [(plot) => drawBars(plot, read(), theme)] },
  }
}

function drawBars(plot: uPlot, { bars, scale }: Bars, { color }: PlotTheme): void {
  const { ctx, bbox } = plot
  const position = (value: number, axis: 'x' | 'y'): number => plot.valToPos(value, axis, true) / devicePixelRatio
  const width = Math.min(BAR.widthMax, (BAR.share * bbox.width) / devicePixelRatio / bars.length)
  const bottom = position(0, 'y')
  for (const [at, { run, ms }] of bars.entries()) {
    const { tone, symbol } = resultOf(run)
    const height = Math.max(BAR.heightMin, bottom - position(scale.heightOf(ms), 'y'))
    const fill = color(tone === undefined ? 'muted' : `${tone}-fill`)
    ctx.save()
    ctx.scale(devicePixelRatio, devicePixelRatio)
    ctx.translate(position(at, 'x'), bottom - height)
    // Only a failure is solid, so that it stands out without its color.
    ctx.fillStyle = run.result === 'failed' ? fill : color(tone ? `${tone}-soft` : 'surface-2')
    Object.assign(ctx, { strokeStyle: fill, lineWidth: 1.5, lineJoin: 'round' })
    ctx.setLineDash(run.end === null ? [4, 3] : [])
    ctx.fillRect(-width / 2, 0, width, height)
    ctx.strokeRect(-width / 2, 0, width, height)
    ctx.setLineDash([])
    ctx.translate(-SYMBOL.size / 2, -SYMBOL.size - SYMBOL.gap)
    Object.assign(ctx, { strokeStyle: color(tone ?? 'muted'), lineWidth: 1.8, lineCap: 'round' })
    ctx.stroke(new Path2D(symbol))
    ctx.restore()
  }
}

/** What the charts share: a uPlot that follows its element's width, the theme and the time zone. */
import type { RefObject } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { useIsDark } from '../app/theme.js'
import { getTimeZone } from './time-zone.js'

export type PlotOptions = Omit<uPlot.Options, 'width' | 'height'>

export interface PlotTheme {
  /** The value of a color in styles/theme.css, such as `bad-fill`. */
  readonly color: (name: string) => string
  readonly xAxis: uPlot.Axis
  readonly yAxis: uPlot.Axis
}

interface Plot {
  readonly height: number
  /** The plot is created again, with new `options`, whenever this changes. */
  readonly shape: string
  readonly options: (theme: PlotTheme) => PlotOptions
  readonly data: uPlot.AlignedData
}

/** Draws in the element that gets `host` as its ref. `hovered` is the index of the data under the pointer. */
export function usePlot({ height, shape, options, data }: Plot): {
  host: RefObject<HTMLDivElement | null>
  hovered: number | null
} {
  const host = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot | null>(null)
  const [hovered, setHovered] = useState<number | null>(null)
  const inputs = [useIsDark(), getTimeZone(), shape, height]
  useEffect(() => {
    const element = host.current!
    const size = () => ({ width: element.clientWidth, height })
    const own = options(readTheme())
    const shared = {
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, points: { show: false } },
      hooks: { ...own.hooks, setCursor: [({ cursor }: uPlot) => setHovered(cursor.idx ?? null)] },
    }
    const created = new uPlot({ ...size(), ...own, ...shared }, undefined, element)
    const observer = new ResizeObserver(() => created.setSize(size()))
    observer.observe(element)
    plot.current = created
    return () => {
      observer.disconnect()
      created.destroy()
    }
  }, inputs)
  useEffect(() => plot.current!.setData(data), [data, ...inputs])
  return { host, hovered }
}

function readTheme(): PlotTheme {
  const css = getComputedStyle(document.body)
  const color = (name: string): string => css.getPropertyValue(`--${name}`).trim()
  const axis = { stroke: color('muted'), font: `12px ${css.fontFamily}`, ticks: { show: false } }
  return {
    color,
    xAxis: { ...axis, size: 26, grid: { show: false } },
    yAxis: { ...axis, grid: { stroke: color('border'), width: 1 } },
  }
}

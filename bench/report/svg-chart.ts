/**
 * Renders line charts as SVG. Colors follow the reader's light or dark preference, and lines differ in dash pattern as
 * well as color. Points are joined by straight lines, without smoothing.
 */

export interface Axis {
  readonly label: string
  /** Default: linear, from zero. */
  readonly scale?: 'linear' | 'log'
}

export interface Line {
  readonly name: string
  /** In order of x. NaN leaves a gap, and so does a value of zero or less on a logarithmic axis. */
  readonly points: readonly (readonly [x: number, y: number])[]
}

export interface Chart {
  readonly title: string
  readonly x: Axis
  readonly y: Axis
  /** At most six. */
  readonly lines: readonly Line[]
  /** Labeled vertical lines at notable x values. */
  readonly marks?: readonly { readonly at: number; readonly name: string }[]
}

const WIDTH = 760
const HEIGHT = 400
const [LEFT, RIGHT, BOTTOM] = [76, 36, 52]
const TITLE_Y = 24
const LEGEND_Y = 48
const ROW = 18
/** Generous estimate of the width of one character in the legend. */
const CHAR_WIDTH = 7
const SWATCH_WIDTH = 30
/** With more points than this, a line has no dots. */
const DOTS_MAX = 40

const LIGHT = ['#0063a5', '#c04a00', '#00785a', '#9b3a86', '#7a6200', '#57606a']
const DARK = ['#58b4f0', '#ff9a52', '#3fd0a4', '#e793cf', '#e3c44a', '#aab4be']
const DASHES = ['', '7 4', '2 4', '10 4 2 4', '4 2', '12 6']

const STYLE = [
  'svg{font:12px system-ui,sans-serif;--paper:#fff;--ink:#24292f;--faint:#d5dae0}',
  `svg{${LIGHT.map((color, i) => `--c${i}:${color}`).join(';')}}`,
  `@media(prefers-color-scheme:dark){svg{--paper:#0d1117;--ink:#e6edf3;--faint:#343b44;${DARK.map((color, i) => `--c${i}:${color}`).join(';')}}}`,
  'text{fill:var(--ink)}.title{font-size:14px;font-weight:600}.grid{stroke:var(--faint)}.mark{stroke:var(--ink);stroke-dasharray:1 3}',
  '.line{fill:none;stroke-width:2;stroke-linejoin:round}',
  ...LIGHT.map(
    (_, i) => `.l${i}{stroke:var(--c${i});stroke-dasharray:${DASHES[i] || 'none'}}.d${i}{fill:var(--c${i})}`,
  ),
].join('')

const ESCAPES: Readonly<Record<string, string>> = { '&': '&amp;', '<': '&lt;', '>': '&gt;', '"': '&quot;' }
const escapeXml = (text: string): string => text.replace(/[&<>"]/g, (sign) => ESCAPES[sign]!)
const short = (place: number): string => String(Math.round(place * 100) / 100)
const number = (value: number): string => value.toLocaleString('en-US', { maximumSignificantDigits: 6 })

/** Returns 1, 2 or 5 times a power of ten, so that there are about `count` steps from zero to `max`. */
function tickStep(max: number, count: number): number {
  const power = 10 ** Math.floor(Math.log10(max / count))
  return power * ([1, 2, 5].find((times) => max / (times * power) <= count) ?? 10)
}

/** An axis's tick values, and its mapping from values to pixel positions. */
interface Scale {
  readonly ticks: readonly number[]
  place(value: number): number
}

function scaleOf({ scale }: Axis, values: readonly number[], [from, to]: readonly [number, number]): Scale {
  return scale === 'log' ? logarithmic(values, from, to) : linear(values, from, to)
}

function linear(values: readonly number[], from: number, to: number): Scale {
  const most = Math.max(0, ...values) || 1
  const step = tickStep(most, 6)
  const steps = Math.ceil(most / step - 1e-9)
  const ticks = Array.from({ length: steps + 1 }, (_, i) => i * step)
  return { ticks, place: (value) => from + (value / (steps * step)) * (to - from) }
}

function logarithmic(values: readonly number[], from: number, to: number): Scale {
  const seen = values.filter((value) => value > 0)
  const [least, most] = seen.length === 0 ? [1, 10] : [Math.min(...seen), Math.max(...seen)]
  const decades = Math.log10(most / least)
  const within = decades > 3 ? [1] : [1, 2, 5]
  const first = Math.floor(Math.log10(least))
  const all = Array.from({ length: Math.ceil(decades) + 3 }, (_, i) =>
    within.map((times) => times * 10 ** (first + i)),
  ).flat()
  const start = all.findLastIndex((tick) => tick <= least)
  const end = Math.max(
    start + 1,
    all.findIndex((tick) => tick >= most),
  )
  const ticks = all.slice(start, end + 1)
  const [low, high] = [ticks[0]!, ticks.at(-1)!]
  return { ticks, place: (value) => from + (Math.log(value / low) / Math.log(high / low)) * (to - from) }
}

/** Lays out the legend, wrapping at the chart's width. */
function legend(lines: readonly Line[]): { readonly rows: number; readonly text: string[] } {
  let [x, row] = [LEFT, 0]
  const text = lines.map(({ name }, i) => {
    const width = SWATCH_WIDTH + name.length * CHAR_WIDTH + 16
    if (x + width > WIDTH - RIGHT && x > LEFT) [x, row] = [LEFT, row + 1]
    const y = LEGEND_Y + row * ROW
    const key = `<path class="line l${i}" d="M${x} ${y - 4}h${SWATCH_WIDTH - 6}"/><text x="${x + SWATCH_WIDTH}" y="${y}">${escapeXml(name)}</text>`
    x += width
    return key
  })
  return { rows: row + 1, text }
}

function renderLine({ name, points }: Line, i: number, x: Scale, y: Scale): string[] {
  let path = ''
  let pen = 'M'
  const dots: string[] = []
  for (const [atX, atY] of points) {
    const [left, top] = [x.place(atX), y.place(atY)]
    if (!Number.isFinite(left) || !Number.isFinite(top)) {
      pen = 'M'
      continue
    }
    path += `${pen}${short(left)} ${short(top)}`
    pen = 'L'
    const tooltip = `<title>${escapeXml(name)}: ${number(atY)} at ${number(atX)}</title>`
    dots.push(`<circle class="d${i}" cx="${short(left)}" cy="${short(top)}" r="3">${tooltip}</circle>`)
  }
  if (path === '') return []
  return [`<path class="line l${i}" d="${path}"/>`, ...(dots.length > DOTS_MAX ? [] : dots)]
}

/** Throws RangeError if there are more lines than line styles. */
export function renderSvg({ title, x: xAxis, y: yAxis, lines, marks = [] }: Chart): string {
  if (lines.length > LIGHT.length) throw new RangeError(`${title}: more than ${LIGHT.length} lines`)
  const { rows, text } = legend(lines)
  const [top, bottom, right] = [LEGEND_Y + rows * ROW + (marks.length > 0 ? 14 : 0), HEIGHT - BOTTOM, WIDTH - RIGHT]
  const points = lines.flatMap((line) => line.points).filter(([x, y]) => Number.isFinite(x) && Number.isFinite(y))
  const xs = [...points.map(([x]) => x), ...marks.map(({ at }) => at)]
  const x = scaleOf(xAxis, xs, [LEFT, right])
  const ys = points.map(([, value]) => value)
  const y = scaleOf(yAxis, ys, [bottom, top])
  const middle = (top + bottom) / 2
  return svgDocument(title, HEIGHT, [
    `<text class="title" x="${LEFT}" y="${TITLE_Y}">${escapeXml(title)}</text>`,
    ...text,
    ...y.ticks.map((tick) => {
      const at = short(y.place(tick))
      return `<path class="grid" d="M${LEFT} ${at}H${right}"/><text class="y" x="${LEFT - 8}" y="${at}" dy=".35em" text-anchor="end">${number(tick)}</text>`
    }),
    ...x.ticks.map((tick) => {
      const at = short(x.place(tick))
      return `<path class="grid" d="M${at} ${bottom}v5"/><text class="x" x="${at}" y="${bottom + 19}" text-anchor="middle">${number(tick)}</text>`
    }),
    ...marks.map(({ at, name }) => {
      const left = short(x.place(at))
      return `<path class="mark" d="M${left} ${top}V${bottom}"/><text x="${left}" y="${top - 5}" text-anchor="middle">${escapeXml(name)}</text>`
    }),
    ...lines.flatMap((line, i) => renderLine(line, i, x, y)),
    `<text x="${(LEFT + right) / 2}" y="${HEIGHT - 10}" text-anchor="middle">${escapeXml(xAxis.label)}</text>`,
    `<text transform="translate(16 ${middle}) rotate(-90)" text-anchor="middle">${escapeXml(yAxis.label)}</text>`,
  ])
}

/** Wraps the elements in an SVG document with the common style and background. */
function svgDocument(title: string, height: number, elements: readonly string[]): string {
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" width="${WIDTH}" height="${height}" role="img">`,
    `<title>${escapeXml(title)}</title><style>${STYLE}</style>`,
    `<rect width="${WIDTH}" height="${height}" style="fill:var(--paper)"/>`,
    ...elements,
    '</svg>\n',
  ].join('\n')
}

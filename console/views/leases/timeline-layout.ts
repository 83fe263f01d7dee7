/** Lays out spans as rows of bars. The number of rows, and of bars in a row, is bounded whatever the history. */
import { zoneOffsetMs } from '../../ui/time-zone.js'
import { isGrant, type Span, type SpanKind } from './spans.js'

/** Lanes in all. Holders that do not fit share one more. */
export const LANES_MAX = 60
/** Neighbors that are narrower than this fraction of the axis become one bar. */
const NARROW = 0.008
const RECENT_GRANTS = 24
export const RANGE_MIN_MS = 10

export interface Range {
  readonly fromMs: number
  readonly toMs: number
}

export interface Bar {
  /** More than one if they are too close to draw separately. */
  readonly spans: Span[]
  /** Fractions of the axis. */
  readonly left: number
  right: number
}

export interface Row {
  /** Null for the row of all remaining holders. */
  readonly holder: string | null
  readonly holderCount: number
  /** A holder name has several lanes if it had several slots at once. */
  readonly lanes: readonly (readonly Bar[])[]
}

/** The range from the start of the latest grants, or of all of them, until now. */
export function rangeOf(spans: readonly Span[], nowMs: number, extent: 'recent' | 'all'): Range {
  const first = extent === 'all' ? 0 : Math.max(0, spans.indexOf(spans.filter(isGrant).at(-RECENT_GRANTS)!))
  const times = spans.slice(first).map(({ startMs, endMs }) => startMs ?? endMs ?? nowMs)
  const lastMs = Math.max(...spans.map(({ endMs }) => endMs ?? nowMs))
  const fromMs = Math.min(nowMs - 1_000, ...times)
  // After a long idle time, ending at now would squeeze every grant against the left edge.
  if (extent === 'recent' && spans.length > 0 && nowMs - lastMs > Math.max(60_000, 3 * (lastMs - fromMs)))
    return around(fromMs, lastMs, 0.03)
  return { fromMs: fromMs - (nowMs - fromMs) * 0.03, toMs: nowMs }
}

/** A range with a margin on each side, as a fraction of its length. */
export function around(fromMs: number, toMs: number, margin: number): Range {
  const marginMs = Math.max((toMs - fromMs) * margin, (RANGE_MIN_MS - (toMs - fromMs)) / 2)
  return { fromMs: Math.floor(fromMs - marginMs), toMs: Math.ceil(toMs + marginMs) }
}

/** Rows are sorted by name, so that they keep their place. If there are too many, the latest holders get their own. */
export function layOut(spans: readonly Span[], { fromMs, toMs }: Range, nowMs: number): Row[] {
  const place = (ms: number): number => Math.min(1, Math.max(0, (ms - fromMs) / (toMs - fromMs)))
  const byHolder = new Map<string, Bar[]>()
  for (const span of spans) {
    const [startMs, endMs] = [span.startMs ?? Number.NEGATIVE_INFINITY, span.endMs ?? nowMs]
    if (endMs < fromMs || startMs > toMs) continue
    const bar = { spans: [span], left: place(startMs), right: place(endMs) }
    // An offer that was claimed at once would only cover the start of its grant.
    if (span.end?.type === 'granted' && bar.right - bar.left < NARROW) continue
    if (!byHolder.has(span.holder)) byHolder.set(span.holder, [])
    byHolder.get(span.holder)!.push(bar)
  }
  const latestFirst = [...byHolder]
    .map(([holder, bars]) => ({ holder, bars, right: Math.max(...bars.map(({ right }) => right)) }))
    .sort((a, b) => b.right - a.right)
  const rows: Row[] = []
  let lanesLeft = LANES_MAX
  for (const { holder, bars } of latestFirst) {
    if (lanesLeft === 0) break
    const lanes = toLanes(bars, lanesLeft)
    lanesLeft -= lanes.length
    rows.push({ holder, holderCount: 1, lanes })
  }
  rows.sort((a, b) => BY_NAME.compare(a.holder!, b.holder!))
  const others = latestFirst.slice(rows.length)
  if (others.length === 0) return rows
  const bars = others.flatMap((other) => other.bars).sort((a, b) => a.left - b.left)
  return [...rows, { holder: null, holderCount: others.length, lanes: toLanes(bars, 1) }]
}

const BY_NAME = new Intl.Collator('en', { numeric: true })

/** Puts each bar in the first lane that is free. Bars that overlap in the last lane are merged. */
function toLanes(bars: readonly Bar[], lanesMax: number): Bar[][] {
  const lanes: Bar[][] = []
  let narrowGroup: Bar | undefined
  for (const bar of bars) {
    const lane = lanes.find((taken) => taken.at(-1)!.right <= bar.left) ?? lanes[lanesMax - 1]
    if (lane === undefined) {
      lanes.push([bar])
      continue
    }
    const last = lane.at(-1)!
    const isNarrow = ({ left, right, spans }: Bar): boolean => right - left < NARROW && spans[0]!.endMs !== null
    const isCrowded = isNarrow(bar) && (last === narrowGroup || isNarrow(last)) && bar.left - last.right < NARROW
    if (isCrowded || last.right > bar.left) {
      last.spans.push(...bar.spans)
      last.right = Math.max(last.right, bar.right)
      narrowGroup = last
    } else lane.push(bar)
  }
  return lanes
}

const SEVERITY: readonly SpanKind[] = [
  'revoked',
  'failed',
  'expired',
  'held',
  'transferred',
  'released',
  'kept',
  'delay',
  'offer',
]

/** How many spans of each kind a bar has, the most notable first, so that a merged bar never hides a failure. */
export const kindsOf = ({ spans }: Bar): (readonly [SpanKind, number])[] =>
  SEVERITY.map((kind) => [kind, spans.filter((span) => span.kind === kind).length] as const).filter(([, n]) => n > 0)

const STEPS_MS = [
  ...[1, 2, 5, 10, 20, 50, 100, 200, 500],
  ...[1, 2, 5, 10, 15, 30].map((seconds) => seconds * 1_000),
  ...[1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60_000),
  ...[1, 2, 7, 14, 30].map((days) => days * 86_400_000),
]
const TICKS_MAX = 7

/** Times within the range that are round in the chosen zone. */
export function ticksOf({ fromMs, toMs }: Range): { stepMs: number; times: number[] } {
  const leastMs = (toMs - fromMs) / TICKS_MAX
  const stepMs = STEPS_MS.find((step) => step >= leastMs) ?? Math.ceil(leastMs / 86_400_000) * 86_400_000
  const zoneMs = -zoneOffsetMs(toMs)
  const times: number[] = []
  for (let ms = Math.ceil((fromMs - zoneMs) / stepMs) * stepMs + zoneMs; ms <= toMs; ms += stepMs) times.push(ms)
  return { stepMs, times }
}

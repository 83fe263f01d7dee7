/**
 * Calendar windows agree with Python's zoneinfo: every month, and the minutes, hours, days and weeks around every
 * change of a UTC offset. Node and Python may have different versions of the time zone database, so a zone is compared
 * up to the first instant at which their offsets differ.
 */
import { spawnSync } from 'node:child_process'
import { createInterface } from 'node:readline'
import type { Period } from '@leasehold/protocol'
import { windowAt } from '#server/quota/allowances/calendar.js'
import t, { type Test } from '#tap'
import { pythonMissing, startPython } from './python.js'

/** Times are in seconds. */
interface Zone {
  readonly zone: string
  readonly offsets: readonly (readonly [from: number, offset: number])[]
  readonly until: number
  /** The starts of consecutive windows. */
  readonly runs: readonly (readonly [per: Period, anchor: number, starts: readonly number[]])[]
}

const WEEK_S = 7 * 86_400
const hasDatabase = (): boolean =>
  spawnSync('python3', ['-c', 'import zoneinfo; zoneinfo.ZoneInfo("Europe/Berlin")']).status === 0
const skip = pythonMissing() || (!hasDatabase() && 'needs the tzdata package')

/** The time up to which Intl has the same offsets. It does not use the code under test. */
function sameOffsetsUntil({ zone, offsets, until }: Zone): number {
  let format: Intl.DateTimeFormat
  try {
    format = new Intl.DateTimeFormat('en-GB', { timeZone: zone, timeStyle: 'short' })
  } catch {
    return 0
  }
  let checked = 0
  for (const [index, [from, offset]] of offsets.entries()) {
    const last = (offsets[index + 1]?.[0] ?? until) - 1
    for (let at = from; checked < last; at = Math.min(at + 2 * WEEK_S, last)) {
      if (format.format(at * 1_000) !== new Date((at + offset) * 1_000).toISOString().slice(11, 16)) return checked
      checked = at
    }
  }
  return Number.POSITIVE_INFINITY
}

/** Returns the number of zones that were compared in full, and of all. */
async function compare(t: Test, args: readonly (string | number)[]): Promise<{ full: number; all: number }> {
  const python = startPython('calendar_windows.py', args.map(String))
  const wrong: string[] = []
  const partial: string[] = []
  let [all, windows] = [0, 0]
  for await (const line of createInterface(python.stdout)) {
    const zone = JSON.parse(line) as Zone
    const until = sameOffsetsUntil(zone)
    all++
    if (Number.isFinite(until)) partial.push(`${zone.zone} (until ${new Date(until * 1_000).toISOString()})`)
    for (const [per, anchor, starts] of zone.runs) {
      for (let at = 0; at + 2 < starts.length && starts[at + 2]! < Math.min(until, zone.until); at++, windows++) {
        const expected = starts.slice(at, at + 3).map((seconds) => seconds * 1_000)
        const instants = [expected[0]!, expected[1]! - 1]
        // The first call computes the window, alternately from its first and its last instant. The second is cached.
        for (const atMs of windows % 2 === 0 ? instants : instants.reverse()) {
          const { startMs, endMs, nextEndMs } = windowAt(per, zone.zone, anchor, atMs)
          if (startMs !== expected[0] || endMs !== expected[1] || nextEndMs !== expected[2])
            wrong.push(`${zone.zone} ${per} ${anchor} at ${atMs}: ${[startMs, endMs, nextEndMs]}, not ${expected}`)
        }
      }
    }
  }
  t.same(wrong.slice(0, 10), [], `${windows} windows in ${all} zones`)
  t.ok(windows >= 100 * all)
  if (partial.length > 0) t.comment(`the databases differ for ${partial.join(', ')}`)
  return { full: all - partial.length, all }
}

t.test('every zone, for ten years', { skip }, async (t) => {
  const { full, all } = await compare(t, [2021, 2031, 1])
  t.ok(all > 400, 'all zones are listed')
  t.ok(full >= 0.95 * all, `${full} of ${all} are compared in full`)
})

t.test('every anchor, in the zones with the oddest changes', { skip }, async (t) => {
  const zones = ['UTC', 'Pacific/Apia', 'America/Sao_Paulo', 'America/Havana', 'America/St_Johns', 'America/Caracas']
  zones.push('Australia/Lord_Howe', 'Pacific/Chatham', 'Antarctica/Troll')
  t.same(await compare(t, [2009, 2019, 31, ...zones]), { full: zones.length, all: zones.length })
})

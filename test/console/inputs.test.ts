/** Times in the chosen zone, and the text that users type or paste. */
import { formatPreciseTime, formatTick, formatTime, formatTimeInput } from '@leasehold/console/ui/format.js'
import { parseEndTime, parseTime } from '@leasehold/console/ui/parse-time.js'
import { setTimeZone, type TimeZone } from '@leasehold/console/ui/time-zone.js'
import { fromTyped, toTyped } from '@leasehold/console/ui/typed-text.js'
import { parseTime as parseFlag } from '#server/cli/framework/value-parsers.js'
import t from '#tap'

const AT = Date.parse('2020-01-01T03:12:05.250Z')

function use(zone: TimeZone, browser: string): void {
  process.env.TZ = browser
  setTimeZone(zone)
}

function parsed(text: string, nowMs = AT): string | null {
  const ms = parseTime(text, nowMs)
  return ms === null ? null : new Date(ms).toISOString()
}

t.test('a time is shown in the chosen zone, and what is shown can be typed', async (t) => {
  for (const [zone, browser, ...expected] of [
    ['utc', 'Asia/Kolkata', 'Jan 1, 03:12:05 UTC', '2020-01-01 03:12:05.250', '03:12'],
    ['local', 'Asia/Kolkata', 'Jan 1, 08:42:05 UTC+5:30', '2020-01-01 08:42:05.250', '08:42'],
    ['local', 'America/Los_Angeles', 'Dec 31, 19:12:05 UTC-8', '2019-12-31 19:12:05.250', '19:12'],
  ] as const) {
    use(zone, browser)
    t.strictSame([formatTime(AT), formatTimeInput(AT), formatTick(AT, 60_000)], expected)
    t.strictSame([parseTime(formatPreciseTime(AT), AT), parseTime(formatTimeInput(AT), AT)], [AT, AT])
    t.equal(parseFlag(formatPreciseTime(AT), AT), AT, 'also as --since')
  }
})

t.test('a range may end later today', async (t) => {
  use('utc', 'Asia/Kolkata')
  const at = (time: string): number => Date.parse(`2026-05-${time}Z`)
  const now = at('02T07:58')
  t.equal(parseEndTime('08:30', at('02T07:50'), now), at('02T08:30'))
  t.equal(parseEndTime('08:30', at('01T08:10'), now), at('01T08:30'))
  t.equal(parseEndTime('2026-05-01 08:30', at('02T07:50'), now), at('01T08:30'), 'a date never moves')
})

t.test('a typed time is in the chosen zone unless it has one, and without a date it is in the past', async (t) => {
  use('local', 'America/Los_Angeles')
  t.equal(parsed(' 19:12\n'), '2020-01-01T03:12:00.000Z')
  t.equal(parsed('19:13'), '2019-12-31T03:13:00.000Z')
  t.equal(parsed('3:12 utc'), '2020-01-01T03:12:00.000Z')
  t.equal(parsed('2019-07-01'), '2019-07-01T07:00:00.000Z')
  t.equal(parsed('2019-07-01T03:12:05.123456Z'), '2019-07-01T03:12:05.123Z')
  t.equal(parsed('2019-07-01 03:12:05 +0530'), '2019-06-30T21:42:05.000Z')
  t.equal(parsed('2019-03-10 02:30'), null, 'daylight saving time skipped it')
  t.equal(parsed('2019-11-03 01:30'), '2019-11-03T08:30:00.000Z', 'the first of two')
  use('utc', 'America/Los_Angeles')
  t.equal(parsed('2019-03-10 02:30'), '2019-03-10T02:30:00.000Z')
  t.equal(parsed('Dec 31, 23:00'), '2019-12-31T23:00:00.000Z')
  t.equal(parsed('0019-01-01'), '0019-01-01T00:00:00.000Z', 'not 1919')
  t.equal(parsed('1h'), '2020-01-01T02:12:05.250Z')
  for (const text of ['', ' ', '3', '24:00', '03:60', '2019-02-29', '2019-13-01', 'Foo 1', '03:12 PST', 'Feb 31'])
    t.equal(parsed(text), null, `"${text}" is not a time`)
})

t.test('a time in the hour that daylight saving time repeats keeps its meaning', async (t) => {
  use('local', 'America/Los_Angeles')
  const [first, second] = ['2019-11-03T08:30:00.000Z', '2019-11-03T09:30:00.000Z']
  t.strictSame([first, second].map(formatTimeInput), ['2019-11-03 01:30:00 UTC-7', '2019-11-03 01:30:00 UTC-8'])
  for (const time of [first, second]) {
    t.equal(parsed(formatTimeInput(time)), time)
    t.equal(parsed('01:30', Date.parse(time) + 600_000), time, 'ten minutes ago')
  }
})

t.test('spaces around typed text are ignored, and every value can still be typed', async (t) => {
  t.strictSame([' a b\t', '\u00a0a\n', ' " a " ', '"', '  '].map(fromTyped), ['a b', 'a', ' a ', '"', ''])
  for (const value of ['', 'a', ' a', 'a ', ' ', '"a"', '""', '"a', ' "a" ']) t.equal(fromTyped(toTyped(value)), value)
})

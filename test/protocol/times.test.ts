/** The times that the CLI, the console and the HTTP API accept. */
import { parseEndTime, parseInstant, parseTime, UTC, type ZoneOffset } from '@leasehold/protocol'
import t from '#tap'

const HOUR_MS = 3_600_000
const NOW = Date.parse('2026-05-02T07:58:30Z')
const iso = (ms: number | null): string | null => (ms === null ? null : new Date(ms).toISOString())
const two = (value: number): string => String(value).padStart(2, '0')

/** A zone that changes from UTC to another offset. */
const changingAt =
  (time: string, hours: number): ZoneOffset =>
  (ms) =>
    ms < Date.parse(time) ? 0 : hours * HOUR_MS

t.test('every form is read, in the given zone unless it has its own', async (t) => {
  const cases = {
    '1h30m': '2026-05-02T06:28:30.000Z',
    '2days': '2026-04-30T07:58:30.000Z',
    ' 9:58\n': '2026-05-02T07:58:00.000Z',
    '09:59': '2026-05-01T07:59:00.000Z',
    '03:12:05,25 UTC': '2026-05-02T03:12:05.250Z',
    '03:12 GMT-8': '2026-05-01T11:12:00.000Z',
    'may 2, 03:12:05 UTC+5:30': '2026-05-01T21:42:05.000Z',
    'Dec 28': '2025-12-27T22:00:00.000Z',
    '2026-11-22': '2026-11-21T22:00:00.000Z',
    '2026-11-22   18:18': '2026-11-22T16:18:00.000Z',
    '2026-11-22t18:18:05.1234567891z': '2026-11-22T18:18:05.123Z',
  }
  for (const [text, expected] of Object.entries(cases)) t.equal(iso(parseTime(text, NOW, () => 2 * HOUR_MS)), expected)
  const times = ['24:00', '25:00', '03:60', '03:12:60', '03:12 +24', 'Feb 30', 'Apr 31', 'May 0', 'Foo 1']
  for (const text of [...times, '', ' ', '300', '1w', '9999999d', '9999999999s', 'yesterday'])
    t.equal(parseTime(text, NOW, UTC), null, text)
})

t.test('exactly the days of the calendar exist', async (t) => {
  const wrong: string[] = []
  for (const year of ['0000', '0099', '1900', '2000', '2024', '2026', '9999']) {
    const february = ['0000', '2000', '2024'].includes(year) ? 29 : 28
    for (const [month, days] of [0, 31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31, 0].entries())
      for (const day of [0, 1, 28, 29, 30, 31, 32, 99]) {
        const text = `${year}-${two(month)}-${two(day)}T00:00:00.000Z`
        if (iso(parseInstant(text)) !== (day >= 1 && day <= days ? text : null)) wrong.push(text)
      }
  }
  t.same(wrong, [])
})

t.test('an instant has a date, a time that exists, and a zone', async (t) => {
  for (const time of ['00:00Z', '23:59:59.999Z', '24:00:00Z', '12:00+23:59', '12:00:00.5-00:30'])
    t.equal(parseInstant(`2026-02-28T${time}`), Date.parse(`2026-02-28T${time}`), time)
  for (const time of [
    '24:01Z',
    '24:00:00.001Z',
    '25:00Z',
    '12:60Z',
    '12:00:60Z',
    '12:00+24:00',
    '12:00+01:60',
    '12:00',
  ])
    t.equal(parseInstant(`2026-02-28T${time}`), null, time)
  for (const text of ['1h', '03:12Z', '2026-02-28']) t.equal(parseInstant(text), null, text)
})

t.test('a clock may skip or repeat a time', async (t) => {
  const forward = changingAt('2026-05-01T00:00Z', 1)
  t.equal(parseTime('2026-05-01 00:30', NOW, forward), null)
  t.equal(iso(parseTime('2026-05-01', NOW, forward)), '2026-05-01T00:00:00.000Z', 'a day without a midnight')
  t.equal(iso(parseTime('00:30', Date.parse('2026-05-01T23:10Z'), forward)), '2026-04-30T00:30:00.000Z')
  const back = changingAt('2026-05-02T02:00Z', -1)
  t.equal(iso(parseTime('2026-05-02 01:30', NOW, back)), '2026-05-02T01:30:00.000Z', 'with a date, the first')
  t.equal(iso(parseTime('01:30', NOW, back)), '2026-05-02T02:30:00.000Z', 'without one, the latest')
})

t.test('only a time of day moves, so that a range ends after it starts', async (t) => {
  const end = (text: string) => iso(parseEndTime(text, Date.parse('2026-05-02T07:50Z'), NOW, UTC))
  t.equal(end('07:55'), '2026-05-02T07:55:00.000Z')
  t.equal(end('08:30:15'), '2026-05-02T08:30:15.000Z')
  t.equal(end('1h'), '2026-05-02T06:58:30.000Z')
  t.equal(end('2026-05-01'), '2026-05-01T00:00:00.000Z')
  t.equal(end('soon'), null)
})

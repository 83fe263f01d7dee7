/** The Python and Node clients accept the same strings as durations, and read them alike. */
import { json } from 'node:stream/consumers'
import { durationMs } from '@leasehold/protocol'
import t from '#tap'
import { pythonMissing, startPython } from './python.js'

const WHOLES = ['', '0', '1', '007', '250', '9999999', '999999999', '1000000000', '-1', '+1', ' 1', '1e3', '1_0', '٣']
const FRACTIONS = ['', '.', '.0', '.1', '.5', '.07', '.000001', '.999999', '.0000001', ',5']
const UNITS = ['', 'ms', 's', 'm', 'h', 'd', 'w', 'S', ' s', 's ', 's\n', 'min', 'h30m']

function milliseconds(text: string): number | null {
  try {
    return durationMs(text, 'it')
  } catch {
    return null
  }
}

const skip = pythonMissing()
await t.test('check_seconds equals durationMs', { skip }, async (t) => {
  const texts = WHOLES.flatMap((whole) => FRACTIONS.flatMap((fraction) => UNITS.map((unit) => whole + fraction + unit)))
  const python = startPython('durations_of.py')
  python.stdin.end(JSON.stringify(texts))
  t.strictSame(await json(python.stdout), texts.map(milliseconds))
})

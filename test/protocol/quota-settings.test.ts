/** What follows from the declarations of a quota's settings, and the lists of them that are written by hand. */
import { readFileSync } from 'node:fs'
import { checkQuotaSpec, QUOTA_SETTING_NAMES, quotaFields, quotaOfFields } from '@leasehold/protocol'
import { flag, integer, tagged } from '#protocol/operations/fields.js'
import { settingsCodec } from '#protocol/quota/settings.js'
import t from '#tap'
import { assertRejected } from './support.js'

const described = { affectsParent: false, flag: { name: '', help: '' } }
const codec = settingsCodec<{ size: number; floor?: number; strict?: boolean }>({
  size: { ...integer(1, 9, ''), default: 1, ...described },
  floor: { ...tagged(integer(0, 9, ''), { tag: 1, format: 6 }), ...described },
  strict: { ...tagged(flag(''), { tag: 2, format: 7, absent: false }), ...described },
})

t.test('an absent tagged setting changes neither the spec, nor its encoding, nor its format', async (t) => {
  const values = codec.check({ floor: undefined, strict: false })
  t.strictSame(values, { size: 1 })
  t.strictSame([codec.writeFixed(values), codec.writeTagged(values), codec.formatsOf(values)], [[1], [], []])
})

t.test('tagged settings are validated, round-trip, and need their formats', async (t) => {
  const cases = [
    [{ size: 2, floor: 0 }, [null, 1, 0], [6]],
    [{ size: 2, strict: true }, [null, 2, true], [7]],
    [{ size: 2, floor: 3, strict: true }, [null, 1, 3, null, 2, true], [6, 7]],
  ] as const
  for (const [values, encoded, formats] of cases) {
    t.strictSame([codec.check(values), codec.writeTagged(values), codec.formatsOf(values)], [values, encoded, formats])
    t.strictSame(codec.read([2, ...encoded, 's:01', 1], 0, 1), { values, end: 1 + encoded.length })
  }
  assertRejected(t, () => codec.check({ floor: null }), 'INVALID_ARGUMENT', /^floor must be a whole number from 0 to 9/)
})

t.test('a spec ends before a setting of a later version, which a client ignores and a member rejects', async (t) => {
  const spec = checkQuotaSpec({ bandwidths: ['1/s'] })
  const fields = quotaFields(spec)
  t.strictSame(quotaOfFields([...fields, null, 99, 5], 0), { spec, end: fields.length })
})

t.test("Python's set_quota accepts every setting", async (t) => {
  const source = readFileSync('python/src/leasehold/quota_settings.py', 'utf8')
  const [declaration] = /^class ScalarSettings.*?\n\n\n/ms.exec(source)!
  const snakeCase = (name: string) => name.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  const missing = QUOTA_SETTING_NAMES.filter((name) => !declaration.includes(`\n    ${snakeCase(name)}: `))
  t.strictSame(missing, [])
})

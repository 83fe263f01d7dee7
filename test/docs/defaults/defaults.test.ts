import { durationMs } from '@leasehold/protocol'
import t from '#tap'
import { readClientExports } from '../node/regions.js'
import { defaultRows } from './rows.js'
import { assertQuoted, GO, PYTHON, valueIn } from './sources.js'
import { normalizedValue } from './table.js'

t.test("the Node.js client's comments state the defaults that its code has", async (t) => {
  const exports = readClientExports()
  for (const row of Object.values(defaultRows()).flat()) {
    const [type, name] = row.node?.option.split('.') ?? []
    if (row.node === undefined || name === undefined) continue
    const field = exports.find((one) => one.name === type)?.shapes[0]?.fields.find((one) => one.name === name)
    const stated = field?.comment.defaultValue
    t.ok(stated, `${row.node.option} states a default`)
    if (stated === undefined || row.node.isProse) continue
    const literals = stated.match(/(?<=')[^'`]+(?=')|(?<![\w'])(?:[\d.]+|true|false)\b/g) ?? []
    const first = literals[0] ?? ''
    const value = row.isDuration ? durationMs(/^\d+$/.test(first) ? Number(first) : first, 'the default') : first
    t.equal(String(value), String(normalizedValue(row.node, row)), row.node.option)
  }
})

t.test('a quotation that the code lacks, or that has several values, is an error', async (t) => {
  t.throws(() => assertQuoted(GO, 'config.go', 'no such code'), /go\/config.go must contain/)
  t.throws(() => valueIn(GO, 'config.go', 'cmp.Or(s.Missing, «»)'), /must have one value/)
  t.throws(() => valueIn(GO, 'config.go', 'cmp.Or(«»,'), /must have one value/)
  t.throws(
    () => valueIn(PYTHON, 'lease.py', 'self._options.get("wait", 0.0), "wait"), «»('),
    /cannot find the constant/,
  )
})

/** The generator of the HTTP reference, on small documents. pages.test.ts checks the page itself. */
import { NAME, QUOTA_FIELD_NAMES } from '@leasehold/protocol'
import t from '#tap'
import { type Document, loadDocument, type Named, type Operation, type Schema } from './document.js'
import { httpRegions } from './reference.js'

const text = (description: string): Schema => ({ type: 'string', description })
const json = (name: string) => ({ 'application/json': { schema: { $ref: `#/components/schemas/${name}` } } })

function route(body: string, more: Partial<Operation> = {}): Operation {
  const requestBody = { required: true, content: json(body) }
  return { tags: ['things'], summary: 'Set it', parameters: [], requestBody, responses: {}, ...more }
}

function documentOf(operations: Named<Operation>, bodies: Named<Named<Schema>>): Document {
  const schemas = Object.entries(bodies).map(([name, properties]) => [name, { type: 'object', properties }])
  return {
    tags: [{ name: 'things' }],
    paths: { '/thing': operations },
    components: { schemas: Object.fromEntries(schemas), headers: {} },
  }
}

t.test('a route, a parameter or a request field without a description is an error', async (t) => {
  const generate = (fields: Named<Schema>, more?: Partial<Operation>) => () =>
    httpRegions(documentOf({ put: route('Body', more) }, { Body: fields, Part: { bare: { type: 'string' } } }))
  t.doesNotThrow(generate({ a: text('A') }))
  t.throws(generate({}, { summary: '' }), /`PUT \/thing`: summary/)
  t.throws(generate({}, { parameters: [{ name: 'q', in: 'query', required: false, schema: {} }] }), /: q$/)
  t.throws(generate({ a: { description: 'A', items: { properties: { b: {} } } } }), /: a\.b$/)
  t.throws(generate({ a: { description: 'A', $ref: '#/components/schemas/Part' } }), /: bare$/)
  t.throws(generate({ a: NAME.schema }), /: a$/, 'the rule for names does not say what a field means')
})

t.test('a row has the type, bounds and default, and identifiers become code', async (t) => {
  const size = { type: 'integer', minimum: 1, maximum: 2_000, description: 'At most sizeMax. Default: 4' }
  const { things } = httpRegions(documentOf({ put: route('Body') }, { Body: { size } }))
  t.ok(things!.includes('| `size` | integer (1 to 2,000) | `4` | At most `sizeMax` |'))
})

t.test('shared fields are described once, and linked', async (t) => {
  const fields = { a: text('First'), b: text('B'), c: text('C'), d: text('D') }
  const operations = { put: route('Body'), post: route('Body'), patch: route('More') }
  const { things } = httpRegions(documentOf(operations, { Body: fields, More: { ...fields, e: text('Extra') } }))
  t.equal(things!.split('First').length, 2)
  t.match(things, /The same as for \[`PUT \/thing`\]\(#put-thing\)/)
  t.match(things, /It has the fields of the body of \[`PUT \/thing`\].*\n\n.*\n.*\n\| `e` .* Extra \|$/)
})

t.test("the document has every field of a quota's spec", async (t) => {
  const fields = (await loadDocument()).components.schemas.QuotaBody!.properties!
  t.strictSame(Object.keys(fields).sort(), [...QUOTA_FIELD_NAMES, 'strict'].sort())
})

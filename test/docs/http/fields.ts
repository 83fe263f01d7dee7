/** Turns the schemas of the OpenAPI document into fields, and their descriptions into Markdown. */
import { ERRORS, NAME } from '@leasehold/protocol'
import type { Named, Schema } from './document.js'

export interface Field {
  readonly name: string
  /** In Markdown. */
  readonly type: string
  /** The bounds of a number or a list, such as `1 to 64`, or empty. */
  readonly range: string
  readonly required: boolean
  /** In Markdown, or empty. */
  readonly default: string
  /** In Markdown, or empty. */
  readonly meaning: string
  /** What stands between its name and that of a child: `.`, `[].` in a list, or `.*.` in a map. */
  readonly joint: string
  readonly children: readonly Field[]
}

export const code = (text: unknown): string => `\`${text}\``

/** A link to a heading of the page, with the anchor that GitHub gives it. */
export function link(heading: string): string {
  const anchor = heading.toLowerCase().replaceAll(/[^\w -]/g, '')
  return `[${heading}](#${anchor.replaceAll(' ', '-')})`
}

const CAMEL_CASE = String.raw`[a-z]+[A-Z]\w*`
const HEADER = String.raw`ETag|(?:Leasehold|Idempotency|If|Retry|Last)(?:-[A-Z]\w*)+`
const WORD = [CAMEL_CASE, HEADER, ...Object.keys(ERRORS)].join('|')
/** Text that is code already, a flag, or the name of a field, a header or an error. */
const IDENTIFIER = new RegExp(`\`[^\`]*\`|--[a-z][a-z-]+|\\b(?:${WORD})\\b`, 'g')

/** Descriptions are also comments in generated clients, so most of their identifiers have no backticks. */
export const markdownOf = (text: string): string =>
  text.replaceAll(IDENTIFIER, (found) => (found.startsWith('`') ? found : code(found)))

export const nameOf = ({ $ref }: Schema): string | undefined => $ref?.split('/').at(-1)

const NAME_RULE = NAME.schema.description as string

const valuesOf = ({ additionalProperties: values }: Schema) => (typeof values === 'object' ? values : undefined)
const withoutNull = (schema: Schema): Schema => schema.anyOf?.find(({ type }) => type !== 'null') ?? schema

function typeOf(schema: Schema): string {
  const [name, values] = [nameOf(schema), valuesOf(schema)]
  if (name !== undefined) return link(name)
  if (schema.anyOf) return schema.anyOf.map(typeOf).join(' or ')
  if (typeof schema.type === 'object') return schema.type.map((type) => typeOf({ ...schema, type })).join(' or ')
  if (schema.type === 'null') return 'null'
  if (schema.enum) return schema.enum.map(code).join(', ')
  if (schema.const !== undefined) return code(schema.const)
  if (schema.items) return `list of ${typeOf(schema.items)}`
  if (values) return `map of ${typeOf(values)}`
  return schema.description?.endsWith(NAME_RULE) ? '[name](#values)' : (schema.type ?? 'any')
}

function rangeOf({ minimum, maximum, maxItems }: Schema): string {
  if (maxItems !== undefined) return `up to ${maxItems} items`
  if (minimum === undefined || maximum === undefined || maximum >= Number.MAX_SAFE_INTEGER) return ''
  return `${minimum.toLocaleString('en-US')} to ${maximum.toLocaleString('en-US')}`
}

/** The document states a default at the end of the description, because code generators misuse the keyword. */
function splitDescription(description: string): Pick<Field, 'meaning' | 'default'> {
  const [text = '', value = ''] = description.split('. Default: ')
  const meaning = text.replace(NAME_RULE, '').replace(/\. $/, '')
  return { meaning: markdownOf(meaning), default: /^\S+$/.test(value) ? code(value) : markdownOf(value) }
}

/** A field without a description of its own has that of its elements, or of the schema that it refers to. */
export function fieldOf(name: string, schema: Schema, required: boolean, schemas: Named<Schema>): Field {
  const value = withoutNull(schema)
  const element = withoutNull(value.items ?? valuesOf(value) ?? value)
  const target = schemas[nameOf(value) ?? '']
  const constant = value.const === undefined ? '' : `Always ${value.const}`
  return {
    name,
    type: typeOf(schema),
    range: rangeOf(value),
    required,
    ...splitDescription(
      schema.description ?? value.description ?? element.description ?? target?.description ?? constant,
    ),
    joint: value.items ? '[].' : valuesOf(value) ? '.*.' : '.',
    children: fieldsOf(element, schemas),
  }
}

export function fieldsOf({ properties = {}, required = [] }: Schema, schemas: Named<Schema>): Field[] {
  return Object.entries(properties).map(([name, schema]) => fieldOf(name, schema, required.includes(name), schemas))
}

/** The names of the schemas that this one refers to directly. */
export function referencesOf(schema: Schema): string[] {
  const inner = [schema.items, valuesOf(schema), ...(schema.anyOf ?? []), ...Object.values(schema.properties ?? {})]
  return [nameOf(schema) ?? [], ...inner.map((one) => (one ? referencesOf(one) : []))].flat()
}

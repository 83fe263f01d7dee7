/**
 * Finds the changes of an OpenAPI document that break a program whose client was generated from an earlier one, whether
 * or not it generates the client again. Nothing may be removed or renamed, requests may only accept more, and responses
 * may only promise more. The exception is that a response's enum may gain values, such as error codes and event types.
 */

type Named<T> = Readonly<Record<string, T>>
type Direction = 'request' | 'response'

const LOWER_BOUNDS = ['minimum', 'minLength', 'minItems'] as const
const UPPER_BOUNDS = ['maximum', 'maxLength', 'maxItems'] as const

interface Schema extends Partial<Record<(typeof LOWER_BOUNDS | typeof UPPER_BOUNDS)[number], number>> {
  readonly $ref?: string
  readonly type?: string
  readonly format?: string
  readonly pattern?: string
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly required?: readonly string[]
  readonly properties?: Named<Schema>
  readonly additionalProperties?: Schema | boolean
}

interface Message {
  readonly required?: boolean
  readonly headers?: Named<unknown>
  readonly content?: Named<{ readonly schema: Schema }>
}

interface Operation {
  readonly operationId?: string
  readonly tags?: readonly string[]
  readonly parameters?: readonly { name: string; in: string; required: boolean; schema: Schema }[]
  readonly requestBody?: Message
  readonly responses: Named<Message>
}

export interface Document {
  readonly paths: Named<Named<Operation>>
  readonly components: { readonly schemas: Named<Schema> }
}

type Compare<T> = (before: T, after: T) => string[]

/** Each break as the path to it, followed by what changed. */
export function breaksBetween(before: Document, after: Document): string[] {
  return [
    ...compareEach(before.components.schemas, after.components.schemas, () => []),
    ...compareEach(inlined(before), inlined(after), (was, is) => compareEach(was, is, compareOperations)),
  ]
}

/** The paths, with each referenced schema copied next to its `$ref`. Equal references share their copy. */
function inlined({ paths, components }: Document): Document['paths'] {
  const copies = new Map<string, Schema>()
  const copy = <T>(value: T): T => JSON.parse(JSON.stringify(value), inline)
  const inline = (_: string, value: Schema | null) => {
    if (!value?.$ref?.startsWith('#/components/schemas/')) return value
    const key = JSON.stringify(value)
    if (!copies.has(key)) copies.set(key, { ...copy(components.schemas[value.$ref.split('/').at(-1)!]), ...value })
    return copies.get(key)
  }
  return copy(paths)
}

const within = (place: string, breaks: readonly string[]): string[] => breaks.map((one) => `${place} ${one}`)

const changed = (what: string, before: unknown, after: unknown): string[] =>
  before === undefined || before === after ? [] : [`changed its ${what} from ${before} to ${after}`]

function compareEach<T>(before: Named<T> | undefined, after: Named<T> | undefined, compare: Compare<T>): string[] {
  return Object.entries(before ?? {}).flatMap(([name, was]) =>
    within(name, after?.[name] === undefined ? ['is gone'] : compare(was, after[name])),
  )
}

function compareOperations(before: Operation, after: Operation): string[] {
  return [
    ...changed('operationId', before.operationId, after.operationId),
    ...changed('tag', before.tags?.[0], after.tags?.[0]),
    ...compareSchemas(parametersOf(before), parametersOf(after), 'request'),
    ...within('body', compareMessages(before.requestBody ?? {}, after.requestBody ?? {}, 'request')),
    ...compareEach(before.responses, after.responses, (was, is) => compareMessages(was, is, 'response')),
  ]
}

/** Parameters follow the same rules as the fields of a request's body. */
function parametersOf({ parameters = [] }: Operation): Schema {
  return {
    properties: Object.fromEntries(parameters.map((one) => [`${one.in} ${one.name}`, one.schema])),
    required: parameters.filter(({ required }) => required).map((one) => `${one.in} ${one.name}`),
  }
}

function compareMessages(before: Message, after: Message, direction: Direction): string[] {
  return [
    ...(after.required && !before.required ? ['became required'] : []),
    ...compareEach(before.headers, after.headers, () => []),
    ...compareEach(before.content, after.content, (was, is) => compareSchemas(was.schema, is.schema, direction)),
  ]
}

/** The alternatives of a union or an enum. Releases have written the same enum in both ways. */
function alternativesOf(schema: Schema): Schema[] {
  if (Array.isArray(schema.type)) return schema.type.map((type) => ({ ...schema, type }))
  return schema.anyOf?.flatMap(alternativesOf) ?? schema.enum?.map((value) => ({ ...schema, const: value })) ?? [schema]
}

/** The last comparison of each schema. Hundreds of responses share that of errors. */
const compared = new WeakMap<Schema, { after: Schema; direction: Direction; breaks: string[] }>()

function compareSchemas(before: Schema, after: Schema, direction: Direction): string[] {
  const last = compared.get(before)
  if (last?.after === after && last.direction === direction) return last.breaks
  const [were, are] = [alternativesOf(before), alternativesOf(after)]
  const lost = were.flatMap((was) => {
    const candidates = are.filter((is) => is.type === was.type && (is.const === undefined || is.const === was.const))
    const [closest] = candidates
      .map((is) => compareAlternatives(was, is, direction))
      .sort((a, b) => a.length - b.length)
    return closest ?? [`can no longer be ${was.const ?? was.type}`]
  })
  const gained = direction === 'request' ? [] : are.filter((is) => !were.some((was) => was.type === is.type))
  const breaks = [...lost, ...gained.map(({ type }) => `can now be ${type}`)]
  compared.set(before, { after, direction, breaks })
  return breaks
}

function compareAlternatives(before: Schema, after: Schema, direction: Direction): string[] {
  const compare: Compare<Schema> = (was, is) => compareSchemas(was, is, direction)
  const elementsOf = ({ items, additionalProperties: values }: Schema): Named<Schema> => ({
    ...(items && { items }),
    ...(typeof values === 'object' && { values }),
  })
  const [sender, receiver] = direction === 'request' ? [before, after] : [after, before]
  const omitted = receiver.required?.filter((name) => !sender.required?.includes(name)) ?? []
  return [
    ...changed('name', before.$ref, after.$ref),
    ...changed('format', before.format, after.format),
    ...compareEach(before.properties, after.properties, compare),
    ...compareEach(elementsOf(before), elementsOf(after), compare),
    ...omitted.map((name) => `${name} became ${direction === 'request' ? 'required' : 'optional'}`),
    ...violatedBounds(sender, receiver).map((bound) => `changed its ${bound} from ${before[bound]} to ${after[bound]}`),
  ]
}

/** The receiver's bounds that the sender does not keep. */
function violatedBounds(sender: Schema, receiver: Schema): (keyof Schema)[] {
  return [
    ...LOWER_BOUNDS.filter((bound) => (sender[bound] ?? -Infinity) < (receiver[bound] ?? -Infinity)),
    ...UPPER_BOUNDS.filter((bound) => (sender[bound] ?? Infinity) > (receiver[bound] ?? Infinity)),
    ...(receiver.pattern === undefined || receiver.pattern === sender.pattern ? [] : ['pattern' as const]),
  ]
}

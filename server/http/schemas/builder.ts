/**
 * A minimal stand-in for TypeBox's schema builders. It produces the same JSON Schema and has TypeBox's types, so
 * validated requests are fully typed.
 *
 * The real builders load about 450 modules, which adds about 150 ms of CPU time to every server start (measured by
 * importing `typebox/type` after the rest of this module). That is the only reason for this file and its cast.
 */
import type { TObject, TSchema, Type as TypeBox } from 'typebox'

type Builders =
  | 'Array'
  | 'Boolean'
  | 'Integer'
  | 'Literal'
  | 'Null'
  | 'Number'
  | 'Object'
  | 'Optional'
  | 'Partial'
  | 'Record'
  | 'String'
  | 'Union'
  | 'Unsafe'
type Options = Readonly<Record<string, unknown>>

/** Marks an optional property. It is not enumerable, so it does not appear in the JSON Schema. */
const OPTIONAL = '~optional'

const plain = (type: string) => (options?: Options) => ({ type, ...options })

function object(properties: Readonly<Record<string, TSchema>>, options?: Options) {
  const required = Object.keys(properties).filter((name) => !Object.hasOwn(properties[name]!, OPTIONAL))
  return { type: 'object', ...(required.length > 0 && { required }), properties, ...options }
}

/** Returns a copy, because the same schema may be required elsewhere. */
function optional(schema: TSchema) {
  return Object.defineProperty({ ...schema }, OPTIONAL, { value: true })
}

export const Type = {
  Array: (items: TSchema, options?: Options) => ({ type: 'array', items, ...options }),
  Boolean: plain('boolean'),
  Integer: plain('integer'),
  Literal: (value: unknown, options?: Options) => ({ type: typeof value, const: value, ...options }),
  Null: plain('null'),
  Number: plain('number'),
  Object: object,
  Optional: optional,
  Partial: ({ properties }: TObject) =>
    object(Object.fromEntries(Object.entries(properties).map(([name, schema]) => [name, optional(schema)]))),
  /** Supports only unconstrained string keys. */
  Record: (_names: TSchema, values: TSchema, options?: Options) => {
    return { type: 'object', patternProperties: { '^.*$': values }, ...options }
  },
  String: plain('string'),
  Union: (anyOf: readonly TSchema[], options?: Options) => ({ anyOf, ...options }),
  /** Gives a schema a narrower static type. */
  Unsafe: (schema: TSchema) => schema,
} as unknown as Pick<typeof TypeBox, Builders>

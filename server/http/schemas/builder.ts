/**
 * Schemas as TypeBox writes them, with its types: so that the compiler knows what a checked request holds. Made here, because TypeBox's own makers
 * bring 450 modules along, which no member needs while it runs. What they make is plain JSON Schema.
 */
import type { TSchema, Type as TypeBox } from 'typebox'

type Builders =
  | 'Array'
  | 'Boolean'
  | 'Integer'
  | 'Literal'
  | 'Null'
  | 'Number'
  | 'Object'
  | 'Optional'
  | 'Record'
  | 'String'
  | 'Union'
type Options = Readonly<Record<string, unknown>>

/** Of properties that may be missing. Not enumerable: it is no part of the schema. */
const OPTIONAL = '~optional'

const plain = (type: string) => (options?: Options) => ({ type, ...options })

function object(properties: Readonly<Record<string, TSchema>>, options?: Options) {
  const required = Object.keys(properties).filter((name) => !Object.hasOwn(properties[name]!, OPTIONAL))
  return { type: 'object', ...(required.length > 0 && { required }), properties, ...options }
}

/** A copy: the same schema may be demanded elsewhere. */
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
  /** By names of any kind. */
  Record: (_names: TSchema, values: TSchema, options?: Options) => {
    return { type: 'object', patternProperties: { '^.*$': values }, ...options }
  },
  String: plain('string'),
  Union: (anyOf: readonly TSchema[], options?: Options) => ({ anyOf, ...options }),
} as unknown as Pick<typeof TypeBox, Builders>

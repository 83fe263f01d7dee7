/**
 * An optional array or map in a request body may be null, which means that it is omitted. Unless the document says so, a
 * generated Java client sends an empty one for each that the program did not set, and that erases a quota's allowances
 * or a role's rules.
 */

interface Schema {
  readonly type?: unknown
  readonly required?: readonly string[]
  readonly properties?: Readonly<Record<string, Schema>>
  readonly patternProperties?: Readonly<Record<string, Schema>>
  readonly items?: Schema
}

export function isOptionalCollection({ properties = {}, required = [] }: Schema, name: string): boolean {
  const field = properties[name]
  return !required.includes(name) && (field?.type === 'array' || field?.patternProperties !== undefined)
}

/** A copy of a body without those nulls, at any depth. The body need not be valid. */
export function withoutNullCollections(value: unknown, schema: Schema | undefined): unknown {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value) || schema === undefined) return value
  if (Array.isArray(value)) return value.map((item) => withoutNullCollections(item, schema.items))
  const [mapValue] = Object.values(schema.patternProperties ?? {})
  return Object.fromEntries(
    Object.entries(value)
      .filter(([name, field]) => field !== null || !isOptionalCollection(schema, name))
      .map(([name, field]) => [name, withoutNullCollections(field, mapValue ?? schema.properties?.[name])]),
  )
}

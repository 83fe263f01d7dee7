/**
 * The document's named schemas. An object schema that `schemas/` exports is published under the name of its export, so
 * renaming one renames a type in every generated client.
 */
import * as access from '../schemas/access.js'
import * as common from '../schemas/common.js'
import * as pool from '../schemas/pool.js'
import * as quota from '../schemas/quota.js'

/** The JSON Schema keywords that `schemas/builder.ts` nests or that are rewritten here. */
export interface Schema {
  readonly type?: string
  readonly description?: string
  readonly default?: unknown
  readonly const?: unknown
  readonly required?: readonly string[]
  readonly properties?: Readonly<Record<string, Schema>>
  readonly patternProperties?: Readonly<Record<string, Schema>>
  readonly items?: Schema
  readonly anyOf?: readonly Schema[]
}

export const mapValues = <T, U>(record: Readonly<Record<string, T>>, map: (value: T, key: string) => U) =>
  Object.fromEntries(Object.entries(record).map(([key, value]) => [key, map(value, key)]))

export class Components {
  /** Only those that the document refers to. */
  readonly schemas: Record<string, object> = {}
  readonly #names = new Map<unknown, string>(
    [access, common, pool, quota].flatMap(Object.entries).map(([name, schema]) => [schema, name]),
  )
  readonly #sources = new Map<string, Schema>()

  /** A reference to an object schema that is exported or has a `fallbackName`. Any other schema is inlined. */
  refer(schema: Schema, fallbackName?: string): object {
    const name = this.#names.get(schema) ?? fallbackName
    if (name === undefined || schema.type !== 'object') return this.#convert(schema)
    const source = this.#sources.get(name)
    if (source === undefined) {
      this.#sources.set(name, schema)
      this.schemas[name] = this.#convert(schema)
    } else if (source !== schema) throw new Error(`two schemas are named ${name}: rename one`)
    return { $ref: `#/components/schemas/${name}` }
  }

  /** Rewrites a schema into the forms that code generators handle best. */
  #convert({ properties, patternProperties, items, anyOf, default: fallback, ...rest }: Schema): object {
    const isEnum = anyOf?.every((option) => typeof option.const === 'string')
    return {
      ...rest,
      // Generators make a field with a `default` required, or send it: some routes reject that, such as a check-in.
      ...(fallback !== undefined && { description: `${rest.description}. Default: ${fallback}` }),
      ...(properties && { properties: mapValues(properties, (field) => this.refer(field)) }),
      ...(patternProperties && { additionalProperties: this.refer(Object.values(patternProperties)[0]!) }),
      ...(items && { items: this.refer(items) }),
      ...(anyOf && isEnum && { type: 'string', enum: anyOf.map((option) => option.const) }),
      ...(anyOf && !isEnum && { anyOf: anyOf.map((option) => this.refer(option)) }),
    }
  }
}

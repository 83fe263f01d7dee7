/**
 * The widths of integers in generated clients. An integer has 32 bits if its schema's bounds fit in them, and otherwise 64,
 * so a field without bounds is safe. A released field must keep its width, because that is its type in Go and Java.
 */
import type { TProperties, TSchema } from 'typebox'

const INT32_MAX = 2 ** 31 - 1

export function fitsInt32({ minimum, maximum }: { readonly minimum?: number; readonly maximum?: number }): boolean {
  return minimum !== undefined && maximum !== undefined && minimum >= -INT32_MAX - 1 && maximum <= INT32_MAX
}

/** A response field that a limit keeps far below 2^31, such as a slot or a TTL. The limit can then be raised later. */
export const Int32 = <Schema extends TSchema>(schema: Schema): Schema => ({ ...schema, maximum: INT32_MAX })

/** Applies `Int32` to the named properties. */
export function withInt32<P extends TProperties>(properties: P, ...names: readonly (keyof P)[]): P {
  return { ...properties, ...Object.fromEntries(names.map((name) => [name, Int32(properties[name]!)])) }
}

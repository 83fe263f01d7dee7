/**
 * Converts between an object and the array of its values. V8 is several times faster at this with literal property
 * names, so `npm run generate` writes out the functions for every declared list of names.
 */
import { SHAPES } from '../operations/generated.js'

export type Named = Readonly<Record<string, unknown>>

export interface Shape {
  toArray(object: Named): unknown[]
  toObject(values: readonly unknown[]): Record<string, unknown>
}

/** Names that are not generated yet get equivalent, slower functions, so that the generator can load declarations. */
export function shapeOf(names: readonly string[]): Shape {
  return (
    SHAPES[names.join(' ')] ?? {
      toArray: (object) => names.map((name) => object[name]),
      toObject: (values) => Object.fromEntries(names.map((name, at) => [name, values[at]])),
    }
  )
}

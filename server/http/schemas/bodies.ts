/** The types of HTTP bodies, derived from their schemas. The routes, the CLI and the console all compile against them. */
import type { Static, TSchema } from 'typebox'
import type * as access from './access.js'
import type * as activity from './activity.js'
import type * as common from './common.js'
import type * as pool from './pool.js'
import type * as quota from './quota.js'

type Exports = typeof access & typeof activity & typeof common & typeof pool & typeof quota
type DeepReadonly<T> = { readonly [Key in keyof T]: DeepReadonly<T[Key]> }

/** The names under which this folder exports object schemas. */
export type BodyName = {
  [Name in keyof Exports]: Exports[Name] extends { type: 'object' } ? Name : never
}[keyof Exports]

export type BodyOf<Schema extends TSchema> = DeepReadonly<Static<Schema>>

/** A body as this version sends it, such as `Body<'Lease'>`. */
export type Body<Name extends BodyName> = BodyOf<Exports[Name]>

/** The schema of the rows of each collection that can be listed by name. */
export interface RowNames {
  readonly leases: 'Lease'
  readonly quotas: 'Quota'
  readonly pools: 'PoolSummary'
}

export type ListPage<Name extends keyof RowNames> = Record<Name, readonly Body<RowNames[Name]>[]> & {
  readonly next: BodyOf<typeof common.Next>
}

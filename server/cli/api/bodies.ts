/** The types of the responses that the CLI receives. It may talk to a member of any released version. */
import type { BodyName, Body as CurrentBody } from '../../api/http/schemas/bodies.js'

type GrantFields = 'slot' | 'slots' | 'clusterId' | 'clusterMs'
type KeyFields = 'expiresAt' | 'expired'
type PoolSettings = 'metaBytesMax' | 'sizedTenantsMax'
type PoolFields = PoolSettings | 'cordoned' | 'sizedTenants' | 'largestShardSize'
type WorkerFields = 'workers.meta' | 'workers.cordoned'

/** The required fields that some released version omits. List a field here when you add it to a response schema. */
interface AddedFields {
  Granted: GrantFields
  Offered: GrantFields
  Lease: 'holders' | 'holderCount'
  Cluster: 'backup' | 'engine' | 'members.format' | 'members.holdsFormat'
  ReplacementPending: AddedFields['Cluster']
  Key: KeyFields
  NewKey: KeyFields
  Keys: `keys.${KeyFields}`
  KeyUsagePage: `usage.${'reserved' | 'cleared' | 'clearedReserved' | 'plans'}`
  WhoAmI: 'expiresAt' | 'groups'
  Pool: PoolFields
  PoolSummary: PoolFields
  PoolSetResponse: PoolSettings
  PoolMapResponse: 'clusterId' | 'sizes' | 'history' | 'workers.weightBefore' | WorkerFields | `policy.${PoolSettings}`
  Workers: WorkerFields
  Shard: 'cordoned' | 'meta'
  BlastRadiusResponse: 'affected'
}

type Below<Path, Key> = Path extends `${Key & string}.${infer Rest}` ? Rest : never

/** Makes the fields at these dotted paths optional. */
type Optional<T, Path> = [Path] extends [never]
  ? T
  : T extends readonly (infer Row)[]
    ? readonly Optional<Row, Path>[]
    : { [Key in keyof T as Exclude<Key, Path>]: Optional<T[Key], Below<Path, Key>> } & Partial<Pick<T, keyof T & Path>>

/** A response by the name of its schema, such as `Body<'Lease'>`. Several names give a union. */
export type Body<Name extends BodyName> = Name extends keyof AddedFields
  ? Optional<CurrentBody<Name>, AddedFields[Name]>
  : CurrentBody<Name>

type KeysOf<Union> = Union extends unknown ? keyof Union : never
type Padded<Union, Key extends PropertyKey> = Union extends unknown
  ? Union & { readonly [Missing in Exclude<Key, keyof Union>]?: undefined }
  : never

/** One of several responses. A field that only some of them have reads as undefined in the others. */
export type AnyOf<Name extends BodyName> = Padded<Body<Name>, KeysOf<Body<Name>>>

/** An error response is recognized by its code alone, so any other field may be missing. */
export type Problem = Pick<Body<'Problem'>, 'code'> & Partial<Body<'Problem'>>

/** Schemas for API keys and roles. */
import { LIMITS, VERBS } from '@leasehold/protocol'
import * as Type from 'typebox'
import { ClusterId, DisplayName, Exact, Name, Named, Nullable } from './common.js'

const Verb = Type.String({ description: `One of ${VERBS.join(', ')}` })
const Principal = Type.String({
  description:
    'The owner of an API key, cert:NAME or jwt:SUBJECT; in a role or a check, also group:NAME. Names are returned percent-encoded',
})
const Prefix = Type.String({
  description: 'The rule covers every name that starts with this. The empty string covers all names',
})
const scope = {
  prefix: Prefix,
  includeName: Type.Optional(
    Type.Boolean({
      description:
        'With a prefix such as `a/`, the rule also matches the name `a`. The prefix must end in a slash. The ' +
        'CLI writes that rule as `a`',
    }),
  ),
}
const Rules = Type.Array(Type.Object({ ...scope, verbs: Type.Array(Type.Unsafe<(typeof VERBS)[number]>(Verb)) }), {
  description: 'What is allowed, and on which names',
})
const hash = Type.Optional(
  Type.String({
    pattern: '^[0-9a-f]{64}$',
    description:
      'The hex SHA-256 of a key that you generated from 32 or more random characters. It makes the request ' +
      'safe to retry',
  }),
)

const expiresAt = Nullable(Type.String({ description: 'When the API key expires, in ISO 8601; otherwise null' }))

export const InitBody = Exact({ hash })
export const KeyBody = Exact({
  principal: Named('Who the key belongs to'),
  roles: Type.Optional(
    Type.Array(Name, { maxItems: LIMITS.keyRolesMax, description: 'Roles to add the principal to' }),
  ),
  ttlMs: Type.Optional(
    Type.Integer({
      minimum: LIMITS.keyTtlMsMin,
      maximum: LIMITS.keyTtlMsMax,
      description: 'Time until the key expires; if omitted, it never does',
    }),
  ),
  hash,
})
export const KeyIdParams = Type.Object({ id: Type.String({ description: 'Key ID, as shown in the list of keys' }) })
export const KeysQuery = Exact({ principal: Type.Optional(Named('List only the keys of this principal')) })
export const Key = Type.Object({
  id: Type.String({ description: 'Key ID; not a secret' }),
  principal: Named('Who the key belongs to'),
  createdBy: Type.String({ description: 'The principal that created the key' }),
  createdAt: Type.String({ description: "Creation time by the leader's wall clock, in ISO 8601" }),
  expiresAt,
  expired: Type.Boolean({ description: 'Whether the key has expired' }),
})
export const NewKey = Type.Object({
  ...Key.properties,
  key: Type.Optional(Type.String({ description: 'The secret API key, shown only once; absent if you sent a hash' })),
})
export const Keys = Type.Object({ keys: Type.Array(Key) })

export const RoleBody = Exact({
  rules: Type.Optional(
    Type.Array(Exact({ ...scope, verbs: Type.Array(Verb) }), {
      maxItems: LIMITS.roleRulesMax,
      description: "Replaces the role's rules; if omitted, they are unchanged",
    }),
  ),
  principals: Type.Optional(
    Type.Array(Principal, {
      maxItems: LIMITS.rolePrincipalsMax,
      description: "Replaces the role's principals; if omitted, they are unchanged. A trailing * matches any suffix",
    }),
  ),
})
export const Role = Type.Object({
  name: Named('The role'),
  version: Type.Integer({ minimum: 1, description: 'Increases with every change of the role' }),
  rules: Rules,
  principals: Type.Array(Principal),
})
export const Roles = Type.Object({ roles: Type.Array(Role) })

const access = Type.Union([Type.Literal('on'), Type.Literal('off')], {
  description: 'Whether authentication is enabled',
})
export const WhoAmI = Type.Object({
  access,
  principal: Principal,
  by: Nullable(Type.String({ description: 'key, certificate or token (a JWT); null if authentication is disabled' })),
  keyId: Nullable(Type.String({ description: 'ID of the API key used; null for other credentials' })),
  expiresAt,
  groups: Type.Array(Type.String(), { description: 'The groups in the JWT, as roles name them' }),
  roles: Type.Array(Name, { description: 'The roles that the principal has' }),
  rules: Rules,
  cluster: Type.Object({ id: ClusterId, displayName: DisplayName }, { description: 'The cluster that responded' }),
  format: Type.Integer({ minimum: 1, description: "The cluster's active format" }),
})
export const CheckQuery = Exact({
  principal: Principal,
  verb: Verb,
  name: Type.Optional(Type.String({ description: 'The lease, quota or pool name; omit it for a cluster-wide verb' })),
})
export const CheckResult = Type.Object({
  access,
  allowed: Type.Boolean({ description: 'Always true if authentication is disabled' }),
  roles: Type.Array(Name, { description: 'The roles that grant the permission' }),
})

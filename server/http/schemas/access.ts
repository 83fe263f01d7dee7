/** The shapes of keys and roles over HTTP. */
import { LIMITS, VERBS } from '@leasehold/protocol'
import { Type } from './builder.js'
import { Exact, Name, Nullable } from './common.js'

const Verb = Type.String({ description: VERBS.join(', ') })
const Principal = Type.String({ description: 'A name that has keys, cert:NAME or jwt:SUBJECT' })
const Prefix = Type.String({ description: 'Every name that begins with it; the empty one for all' })
const Rules = Type.Array(Type.Object({ prefix: Prefix, verbs: Type.Array(Verb) }))
const hash = Type.Optional(
  Type.String({
    pattern: '^[0-9a-f]{64}$',
    description:
      'SHA-256 of a key of 32 or more random characters that the caller has made: the request is then safe to repeat',
  }),
)

export const InitBody = Exact({ hash })
export const KeyBody = Exact({
  principal: Name,
  roles: Type.Optional(
    Type.Array(Name, { maxItems: LIMITS.keyRolesMax, description: 'The principal is added to these' }),
  ),
  hash,
})
export const KeyIdParams = Type.Object({ id: Type.String({ description: 'As the list of keys shows it' }) })
export const KeysQuery = Exact({ principal: Type.Optional(Name) })
export const Key = Type.Object({
  id: Type.String(),
  principal: Name,
  createdBy: Type.String(),
  createdAt: Type.String({ description: "The leader's wall clock, ISO 8601" }),
})
export const NewKey = Type.Object({
  ...Key.properties,
  key: Type.Optional(Type.String({ description: 'Shown this once; absent where a hash was sent' })),
})
export const Keys = Type.Object({ keys: Type.Array(Key) })

export const RoleBody = Exact({
  rules: Type.Optional(
    Type.Array(Exact({ prefix: Prefix, verbs: Type.Array(Verb) }), {
      maxItems: LIMITS.roleRulesMax,
      description: 'Left out: they stay',
    }),
  ),
  principals: Type.Optional(
    Type.Array(Principal, {
      maxItems: LIMITS.rolePrincipalsMax,
      description: 'Who has it; a * at the end stands for all that begin so. Left out: those who have it keep it',
    }),
  ),
})
export const Role = Type.Object({
  name: Name,
  version: Type.Integer({ minimum: 1 }),
  rules: Rules,
  principals: Type.Array(Principal),
})
export const Roles = Type.Object({ roles: Type.Array(Role) })

const access = Type.Union([Type.Literal('on'), Type.Literal('off')])
export const WhoAmI = Type.Object({
  access,
  principal: Principal,
  by: Nullable(Type.String({ description: 'key, certificate or token; null while access is off' })),
  keyId: Nullable(Type.String()),
  roles: Type.Array(Name),
  rules: Rules,
})
export const CheckQuery = Exact({ principal: Principal, verb: Verb, name: Type.Optional(Type.String()) })
export const CheckResult = Type.Object({
  access,
  allowed: Type.Boolean(),
  roles: Type.Array(Name, { description: 'Those that allow it' }),
})

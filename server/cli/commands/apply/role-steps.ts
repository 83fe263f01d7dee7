/**
 * Orders the writes of roles so that every grant precedes every revocation. Pure.
 *
 * Invariant: after each write, the roles give all of the old rights or all of the new ones, and no right that is in
 * neither. Comparing rights principal by principal would not be enough, because a JWT's subject may move from one of
 * its groups to another, and only the issuer knows its groups.
 *
 * One role that both grants and revokes is written between the grants and the revocations. Each further one needs an
 * interim step that grants. A role gives all of its rules to all of its principals, so it can be extended in place only
 * if one of the two lists stays. Otherwise a temporary role gives the new rights until the role itself does.
 */
import { createHash } from 'node:crypto'
import { encodePattern, LIMITS, rightsOfRules } from '@leasehold/protocol'
import type { Change } from './changes.js'
import { ROLES, type RoleSpec } from './role-kind.js'

type RoleChange = Change<RoleSpec>

const TEMPORARY = /\.applying-[0-9a-f]{16}$/
const HASH_DIGITS = 8
/** Leaves room for the suffix. */
const STEM_MAX = LIMITS.nameBytesMax - 32

const hashOf = (value: unknown): string =>
  createHash('sha256').update(JSON.stringify(value)).digest('hex').slice(0, HASH_DIGITS)

/** The start of the names of a role's temporary roles. The hash keeps them apart from roles that users name. */
const temporaryPrefixOf = (name: string): string => `${name.slice(0, STEM_MAX)}.applying-${hashOf(name)}`

/** Ends in a hash of the content, so a run with another file never overwrites one that an interrupted run left. */
const temporaryNameOf = (name: string, { rules, principals }: RoleSpec): string =>
  temporaryPrefixOf(name) + hashOf([rules, principals])

export const isTemporary = (name: string): boolean => TEMPORARY.test(name)

/** Returns a test for whether a name is that of a temporary role of one of `owners`. */
export function temporaryMatcher(owners: readonly string[]): (name: string) => boolean {
  const prefixes = new Set(owners.map(temporaryPrefixOf))
  return (name) => isTemporary(name) && prefixes.has(name.slice(0, -HASH_DIGITS))
}

const hasPrincipalsOf = (role: RoleSpec, other: RoleSpec): boolean =>
  other.principals.every((principal) => role.principals.includes(principal))

/** The rules of `other` that allow something that `role` does not. */
export function rulesBeyond(role: RoleSpec, other: RoleSpec): RoleSpec['rules'] {
  const rights = rightsOfRules(role.rules)
  return other.rules.filter((rule) => !rule.verbs.every((verb) => rights.mayAll(verb, rule)))
}

/** Whether `role` is sure to give every right that `other` gives. Null stands for a role that does not exist. */
function includes(role: RoleSpec | null, other: RoleSpec | null): boolean {
  if (other === null || other.rules.length === 0 || other.principals.length === 0) return true
  return role !== null && hasPrincipalsOf(role, other) && rulesBeyond(role, other).length === 0
}

/** A role that gives exactly the rights of the two together, or null if there is none within the limits. */
function unionOf(before: RoleSpec, after: RoleSpec): RoleSpec | null {
  const added = rulesBeyond(before, after)
  const keepsRules = added.length === 0 && rulesBeyond(after, before).length === 0
  const keepsPrincipals = hasPrincipalsOf(before, after) && hasPrincipalsOf(after, before)
  const rules = [...before.rules, ...added]
  const principals = [...new Set([...before.principals, ...after.principals])].sort()
  const fits =
    rules.length <= LIMITS.roleRulesMax &&
    principals.length <= LIMITS.rolePrincipalsMax &&
    principals.join('').length <= LIMITS.rolePrincipalsBytesMax
  // An older version may have stored a name that never matches. Writing it again would encode it, and make it match.
  const isEncoded = principals.every((principal) => encodePattern(principal) === principal)
  return (keepsRules || keepsPrincipals) && fits && isEncoded ? { rules, principals } : null
}

/** The writes that make these changes, in order. `stored` has all roles, also those left by an interrupted run. */
export function roleSteps(changes: readonly RoleChange[], stored: ReadonlyMap<string, RoleSpec>): RoleChange[] {
  const grants: RoleChange[] = []
  const mixed: { readonly change: RoleChange; readonly union: RoleSpec | null }[] = []
  const revocations: RoleChange[] = []
  const deletions: RoleChange[] = []
  for (const change of changes) {
    const { name, before, after } = change
    if (after === null) deletions.push(change)
    else if (includes(after, before)) grants.push(change)
    else if (includes(before, after) || includes(stored.get(temporaryNameOf(name, after)) ?? null, after))
      revocations.push(change)
    else mixed.push({ change, union: unionOf(before!, after) })
  }
  const pivot = mixed.find(({ union }) => union === null) ?? mixed.at(-1)
  for (const { change, union } of mixed.filter((one) => one !== pivot)) {
    if (union !== null) {
      grants.push({ ...change, after: union, interim: { verb: 'extend', goal: change.after! } })
      revocations.push({ ...change, from: union })
      continue
    }
    const name = temporaryNameOf(change.name, change.after!)
    // Someone may have edited one that an interrupted run left. It stays as it is until the end, under its own name.
    const free = stored.has(name) ? temporaryPrefixOf(change.name) + hashOf([name, stored.get(name)]) : name
    const temporary = { kind: ROLES, name: free, version: null, report: change.report }
    grants.push({ ...temporary, before: null, after: change.after, interim: { verb: 'create' } })
    revocations.push(change)
    deletions.push({ ...temporary, before: change.after, after: null, interim: { verb: 'delete' } })
  }
  return [...grants, ...(pivot === undefined ? [] : [pivot.change]), ...revocations, ...deletions]
}

/** A principal's permissions: the union of the rules of its roles. Anything that no rule allows is denied. */

import { QUOTA_SETTING_NAMES, QUOTA_SETTINGS, type QuotaSpec } from '../quota/spec.js'
import { type Role, type Rule, type Verb, withIncludedVerbs } from './access.js'
import { matchesPattern } from './groups.js'
import { type NameRange, ownNameOf, type Scope } from './scope.js'

const NONE: readonly string[] = []

export const hasRole = (principal: string, { principals }: Pick<Role, 'principals'>): boolean =>
  principals.some((one) => matchesPattern(principal, one))

const byPrefix = (a: Scope, b: Scope): number => (a.prefix < b.prefix ? -1 : 1)

export class Rights {
  readonly roles: readonly Role[]
  /** Allowed prefixes for each verb: sorted, and none is a prefix of another. */
  readonly #prefixes = new Map<Verb, string[]>()
  /** The other allowed names for each verb. None has an allowed prefix. */
  readonly #names = new Map<Verb, Set<string>>()

  constructor(roles: readonly Role[]) {
    this.roles = roles
    const rules = roles.flatMap((role) => role.rules).sort(byPrefix)
    for (const { prefix, verbs } of rules)
      for (const verb of withIncludedVerbs(verbs)) {
        const known = this.#prefixes.get(verb)
        if (known === undefined) this.#prefixes.set(verb, [prefix])
        else if (!prefix.startsWith(known.at(-1)!)) known.push(prefix)
      }
    for (const rule of rules) {
      const name = ownNameOf(rule)
      if (name === null) continue
      for (const verb of withIncludedVerbs(rule.verbs))
        if (!this.may(verb, name)) this.#names.set(verb, (this.#names.get(verb) ?? new Set<string>()).add(name))
    }
  }

  /** Whether the verb is allowed on this one name, which says nothing about longer ones. The empty name stands for all. */
  may(verb: Verb, name: string): boolean {
    return this.#hasPrefixOf(verb, name) || this.#names.get(verb)?.has(name) === true
  }

  /** Whether the verb is allowed on every name in the scope. */
  mayAll(verb: Verb, scope: Scope): boolean {
    const name = ownNameOf(scope)
    return this.#hasPrefixOf(verb, scope.prefix) && (name === null || this.may(verb, name))
  }

  /** The allowed subset of the names that start with `prefix`, as sorted, disjoint ranges. */
  within(verb: Verb, prefix: string): readonly NameRange[] {
    if (this.#hasPrefixOf(verb, prefix)) return [{ prefix, isExact: false }]
    const ranges = (all: Iterable<string> = NONE, isExact = false): NameRange[] =>
      [...all].filter((one) => one.startsWith(prefix)).map((one) => ({ prefix: one, isExact }))
    return [...ranges(this.#prefixes.get(verb)), ...ranges(this.#names.get(verb), true)].sort(byPrefix)
  }

  #hasPrefixOf(verb: Verb, name: string): boolean {
    const prefixes = this.#prefixes.get(verb) ?? NONE
    // Only the last prefix that sorts at or before the name can match it.
    let low = 0
    for (let high = prefixes.length; low < high;) {
      const middle = (low + high) >> 1
      if (prefixes[middle]! <= name) low = middle + 1
      else high = middle
    }
    return low > 0 && name.startsWith(prefixes[low - 1]!)
  }
}

/**
 * Checks the permissions that a quota change needs on other quotas. `after` is null for a deletion. Returns null, or a
 * message to append to the principal's name. It mentions a quota only if the caller named it or may read it.
 */
export function missingQuotaRight(
  rights: Rights,
  specOf: (name: string) => QuotaSpec | undefined,
  name: string,
  after: QuotaSpec | null,
): string | null {
  const before = specOf(name)
  // Takes from this quota also drain its parent and the quotas of its keys. A link that is unchanged needs no right.
  const linked = (after?.keys ?? [])
    .filter(([key, quota]) => !before?.keys.some((old) => old[0] === key && old[1] === quota))
    .map(([, quota]) => quota)
  if (after?.parent && !SHARE_FIELDS.every((field) => before?.[field] === after[field])) linked.push(after.parent)
  const unusable = linked.find((quota) => !rights.may('quota:take', quota) && !rights.may('quota:set', quota))
  if (unusable !== undefined) return `lacks quota take on ${unusable}`

  // A shadow quota never denies, so it escapes the limits above it just as a detached one does.
  const stillLimited = after !== null && (!after.shadow || before?.shadow === true)
  const kept = stillLimited ? ancestorsOf(specOf, after) : []
  const escaped = ancestorsOf(specOf, before).find((quota) => !kept.includes(quota) && !rights.may('quota:set', quota))
  if (escaped === undefined) return null
  const which = rights.may('quota:read', escaped) ? escaped : 'a parent quota'
  return `lacks quota set on ${which}, which limits ${name}: ${name} must keep its parent, and cannot be deleted or put in shadow mode`
}

const SHARE_FIELDS = QUOTA_SETTING_NAMES.filter((name) => QUOTA_SETTINGS[name].affectsParent)

function ancestorsOf(specOf: (name: string) => QuotaSpec | undefined, spec: QuotaSpec | undefined): string[] {
  return spec?.parent ? [spec.parent, ...ancestorsOf(specOf, specOf(spec.parent))] : []
}

/** The rights that these rules give, without a role. */
export const rightsOfRules = (rules: readonly Rule[]): Rights =>
  new Rights([{ name: '', version: 0, principals: [], rules }])

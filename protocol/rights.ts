/** What one principal may do, by all roles that he has. Whatever no rule allows is denied. */
import type { Role, Verb } from './access.js'

const NONE: readonly string[] = []

export const hasRole = (principal: string, { principals }: Pick<Role, 'principals'>): boolean =>
  principals.some((one) => (one.endsWith('*') ? principal.startsWith(one.slice(0, -1)) : one === principal))

export class Rights {
  readonly roles: readonly Role[]
  /** In order, and none begins with another. */
  readonly #prefixes = new Map<Verb, string[]>()

  constructor(roles: readonly Role[]) {
    this.roles = roles
    const rules = roles.flatMap((role) => role.rules).sort((a, b) => (a.prefix < b.prefix ? -1 : 1))
    for (const { prefix, verbs } of rules)
      for (const verb of verbs) {
        const known = this.#prefixes.get(verb)
        if (known === undefined) this.#prefixes.set(verb, [prefix])
        else if (!prefix.startsWith(known.at(-1)!)) known.push(prefix)
      }
  }

  may(verb: Verb, name: string): boolean {
    const prefixes = this.#prefixes.get(verb) ?? NONE
    // Only the last prefix that does not stand behind the name can begin it.
    let low = 0
    for (let high = prefixes.length; low < high; ) {
      const middle = (low + high) >> 1
      if (prefixes[middle]! <= name) low = middle + 1
      else high = middle
    }
    return low > 0 && name.startsWith(prefixes[low - 1]!)
  }

  /** The allowed ones of the names that begin with `prefix`: as prefixes in order, of which no two share a name. */
  within(verb: Verb, prefix: string): readonly string[] {
    if (this.may(verb, prefix)) return [prefix]
    return (this.#prefixes.get(verb) ?? NONE).filter((one) => one.startsWith(prefix))
  }
}

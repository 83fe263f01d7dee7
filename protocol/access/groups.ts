/** Groups from a JWT, and how roles name them. Groups and principals are matched by different patterns. */
import { LIMITS } from '../limits.js'

/**
 * A caller's groups, separated by spaces, or '' for none. Each is `group:NAME` or `group~ISSUER:NAME`, with the name
 * percent-encoded. They belong to a credential, not to its principal: two JWTs of one subject may differ.
 */
export type Groups = string

export const GROUP_PREFIX = 'group:'
export const ISSUER_GROUP_PREFIX = 'group~'

/** Whether this is a group, or a pattern for groups. A wider pattern, such as `g*`, matches only principals. */
export const isGroup = (name: string): boolean => name.startsWith(GROUP_PREFIX) || name.startsWith(ISSUER_GROUP_PREFIX)

/** Whether this group, or pattern of a role, needs LONG_GROUP_FORMAT. */
export const isLongGroup = (name: string): boolean => name.length > LIMITS.nameBytesMax

export const groupList = (groups: Groups): readonly string[] => (groups === '' ? [] : groups.split(' '))

/** Whether a pattern of a role matches the name. A trailing `*` matches any suffix. */
export const matchesPattern = (name: string, pattern: string): boolean =>
  pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : pattern === name

/**
 * Returns a test for whether a role names one of the groups. `owners` are the owners of API keys whose names look like
 * groups, which was allowed before GROUP_FORMAT. A pattern that matches one of them still means that owner alone.
 */
export function groupMatcher(
  groups: Groups,
  owners: readonly string[],
): (role: { readonly principals: readonly string[] }) => boolean {
  const list = groupList(groups)
  const exact = new Set(list)
  const matches = (pattern: string): boolean =>
    isGroup(pattern) &&
    (pattern.endsWith('*') ? list.some((group) => matchesPattern(group, pattern)) : exact.has(pattern)) &&
    !owners.some((owner) => matchesPattern(owner, pattern))
  return ({ principals }) => principals.some(matches)
}

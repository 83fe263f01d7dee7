/** Plans the changes of roles. After each one, the caller and a permanent API key can still manage access. */
import { ADMIN, groupMatcher, hasRole } from '@leasehold/protocol'
import type { HttpClient } from '../../api/http-client.js'
import { type Batch, type Change, findChanges, order, type PlanContext } from './changes.js'
import { readAll } from './cluster-state.js'
import type { Section } from './definitions.js'
import { ROLES, type RoleSpec } from './role-kind.js'

const manages = (role: RoleSpec | null): role is RoleSpec =>
  role?.rules.some(({ verbs }) => verbs.includes('access:manage')) ?? false

export async function planRoles(
  http: HttpClient,
  section: Section<RoleSpec>,
  context: PlanContext,
): Promise<Batch<RoleSpec>[]> {
  const { caller, problems } = context
  if (!caller.authenticated || !caller.rights.may('access:manage', '')) {
    const cause = caller.authenticated
      ? `${caller.principal} lacks access:manage`
      : 'authentication is not enabled: run "leasehold access init" first'
    if (section.byName.size > 0 || (caller.authenticated && context.prune.length > 0))
      problems.add(section.at, `roles: ${cause}`)
    return []
  }
  const stored = await readAll(http, ROLES, caller)
  const changes = findChanges(ROLES, section, stored, context).filter(
    ({ name, after }) => name !== ADMIN || after !== null,
  )
  const { body } = await http.request<{ keys: { principal: string; expiresAt?: string | null }[] }>({
    method: 'GET',
    path: '/v1/access/keys',
  })
  const owners = body.keys.filter(({ expiresAt }) => !expiresAt).map(({ principal }) => principal)
  const namesGroup = groupMatcher(caller.groups.join(' '), [])
  const managing = new Map([...stored].flatMap(([name, { spec }]) => (manages(spec) ? [[name, spec] as const] : [])))

  const conflict = ({ name, before, after }: Change<RoleSpec>): string | null => {
    if (!manages(before)) return null
    const roles = [...managing]
      .flatMap(([other, role]) => (other === name ? [] : [role]))
      .concat(manages(after) ? [after] : [])
    if (!roles.some((role) => owners.some((owner) => hasRole(owner, role))))
      return 'after this change no API key that never expires could manage access'
    if (roles.some((role) => hasRole(caller.principal, role) || namesGroup(role))) return null
    return `this change would take access:manage from ${caller.principal}, who is applying it`
  }
  const apply = ({ name, after }: Change<RoleSpec>) =>
    manages(after) ? managing.set(name, after) : managing.delete(name)
  const { ordered, refused } = order(changes, { conflict, apply }, stored.size)
  for (const [{ report }, cause] of refused) report(cause)
  // The API has no precondition for roles, so each is compared again just before its write.
  return ordered.map((change) => [{ ...change, version: null }])
}

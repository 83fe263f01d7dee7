/**
 * Handles changes to API keys and roles. Admission control has already authorized the caller. No change may leave the
 * cluster without a key that can manage access. A successful reply has one field: the affected key or role.
 */
import {
  type AccessChange,
  type AccessCommand,
  type AccessKey,
  ADMIN,
  hasRole,
  keyIdOf,
  OK,
  type Reply,
  RIGHTS_FORMAT,
  type Role,
  ruleFields,
  VERBS,
} from '@leasehold/protocol'
import { evict } from '../leases/succession.js'
import type { Waiter } from '../leases/waiter.js'
import { atClusterLimit, refused } from '../replies.js'
import type { State } from '../state.js'

type Of<Kind> = Extract<AccessChange, { kind: Kind }>
type Wished = Omit<Role, 'version'>

const done = (about: AccessKey | Role): Reply => ({ code: OK, fields: [about] })
const noRole = (name: string) => refused('ROLE_NOT_FOUND', `there is no role ${name}`)
const TAKEN = refused('ACCESS_CONFLICT', 'this key id is already in use: generate a new key')
const LOCKED_OUT = refused(
  'ACCESS_CONFLICT',
  'after this change no key could manage access: first create another key that can',
)

export function accessChange(state: State, { change, principal }: AccessCommand): Reply {
  if (!state.access.on && change.kind !== 'init' && change.kind !== 'rescue')
    return refused('ACCESS_CONFLICT', 'authentication is not enabled: run "leasehold access init" first')
  switch (change.kind) {
    case 'init':
    case 'rescue':
      return init(state, change, principal)
    case 'keyCreate':
      return keyCreate(state, change, principal)
    case 'keyRevoke':
      return keyRevoke(state, change.id, principal)
    case 'roleSet':
      return roleSet(state, change, principal)
    case 'roleDelete':
      return roleDelete(state, change.name, principal)
  }
}

/** Ignores the key and role limits, so that a full table cannot block a rescue. */
function init(state: State, { kind, hash }: Of<'init' | 'rescue'>, by: string): Reply {
  const { access } = state
  if (isTaken(state, hash, ADMIN)) return TAKEN
  if (kind === 'init' && access.on) {
    const same = access.key(keyIdOf(hash))
    // `leasehold access init` matches the start of this message, also in released versions.
    return same === null ? refused('ACCESS_CONFLICT', 'access is on already') : done(same)
  }
  const principals = [...(access.role(ADMIN)?.principals ?? []), ADMIN]
  putRole(state, { name: ADMIN, rules: [{ prefix: '', verbs: VERBS }], principals }, by)
  return done(putKey(state, hash, ADMIN, by))
}

function keyCreate(state: State, { hash, owner, roles }: Of<'keyCreate'>, by: string): Reply {
  const { access, limits } = state
  if (isTaken(state, hash, owner)) return TAKEN
  if (access.key(keyIdOf(hash)) === null && access.keyTable.size >= limits.accessKeysMax)
    return atClusterLimit('key', limits.accessKeysMax)
  const wider: Wished[] = []
  for (const name of roles) {
    const role = access.role(name)
    if (role === null) return noRole(name)
    if (hasRole(owner, role)) continue
    if (role.principals.length >= limits.rolePrincipalsMax)
      return refused('LIMIT_REACHED', `role ${name} already has the maximum of ${limits.rolePrincipalsMax} principals`)
    wider.push({ ...role, principals: [...role.principals, owner] })
  }
  for (const role of wider) putRole(state, role, by)
  return done(putKey(state, hash, owner, by))
}

function keyRevoke(state: State, id: string, by: string): Reply {
  const { access, audit } = state
  const key = access.key(id)
  if (key === null) return refused('KEY_NOT_FOUND', `there is no key ${id}`)
  const others = access.keys().filter((one) => one !== key)
  if (!canManage(others, access.roles())) return LOCKED_OUT
  access.putKey(id, null)
  audit.emitAccess('keyRevoked', key.principal, id, by)
  // A principal that has another key may be rotating keys. Its waiters get the usual grace period for a disconnect.
  if (!others.some(({ principal }) => principal === key.principal))
    evictWaiters(state, ({ principal }) => principal === key.principal)
  return done(key)
}

function roleSet(state: State, { name, rules, principals }: Of<'roleSet'>, by: string): Reply {
  const { access, limits } = state
  const before = access.role(name)
  if (before === null && rules === null) return noRole(name)
  if (before === null && access.roleTable.size >= limits.rolesMax) return atClusterLimit('role', limits.rolesMax)
  const role = { name, rules: rules ?? before!.rules, principals: principals ?? before?.principals ?? [] }
  if (!canManage(access.keys(), [...access.roles().filter((one) => one !== before), role])) return LOCKED_OUT
  const stored = putRole(state, role, by)
  if (before !== null) evictFormerHolders(state, before)
  return done(stored)
}

function roleDelete(state: State, name: string, by: string): Reply {
  const { access, audit } = state
  const role = access.role(name)
  if (role === null) return noRole(name)
  const others = access.roles().filter((one) => one !== role)
  if (!canManage(access.keys(), others)) return LOCKED_OUT
  access.putRole(name, null)
  audit.emitAccess('roleDeleted', name, '', by)
  evictFormerHolders(state, role)
  return done(role)
}

/** Evicts the waiters that had `role` before it changed, and may no longer hold the lease they wait for. */
function evictFormerHolders(state: State, role: Role): void {
  const mayHold = ({ principal, name }: Waiter) => state.access.rightsOf(principal).may('lease:hold', name)
  evictWaiters(state, (waiter) => !mayHold(waiter) && hasRole(waiter.principal, role))
}

/** Evicts in order of arrival, not Map order, which differs on a member restored from a snapshot. */
function evictWaiters(state: State, lostAccess: (waiter: Waiter) => boolean): void {
  if (state.meta.row.format < RIGHTS_FORMAT) return
  const evicted = [...state.waiters.values()].filter(lostAccess).sort((a, b) => a.id - b.id)
  for (const waiter of evicted) evict(state, waiter, 'the request was removed from the queue because it lost access')
}

/** Considers only API keys. Whether a member accepts certificates or JWTs is not part of the replicated state. */
function canManage(keys: readonly AccessKey[], roles: readonly Wished[]): boolean {
  const managing = roles.filter(({ rules }) => rules.some(({ verbs }) => verbs.includes('access:manage')))
  return keys.some(({ principal }) => managing.some((role) => hasRole(principal, role)))
}

function isTaken({ access }: State, hash: string, owner: string): boolean {
  const there = access.key(keyIdOf(hash))
  return there !== null && (there.hash !== hash || there.principal !== owner)
}

function putKey({ access, audit }: State, hash: string, principal: string, by: string): AccessKey {
  const id = keyIdOf(hash)
  if (access.key(id) === null) {
    const { wallMs } = audit.emitAccess('keyCreated', principal, id, by)
    access.putKey(id, { id, hash, principal, createdBy: by, createdMs: wallMs })
  }
  return access.key(id)!
}

/** Keeps the version and emits no event if the role is unchanged. */
function putRole({ access, audit }: State, wished: Wished, by: string): Role {
  const { name, rules } = wished
  const principals = [...new Set(wished.principals)].sort()
  const before = access.role(name)
  if (before !== null && textOf(before) === textOf({ name, rules, principals })) return before
  const role = { name, version: audit.emitAccess('roleSet', name, '', by).token, principals, rules }
  access.putRole(name, role)
  return role
}

const textOf = ({ principals, rules }: Wished): string => JSON.stringify([principals, ruleFields(rules)])

/**
 * Commands that change API keys and roles, and their log encoding. All are idempotent, so none has a request token.
 *
 *   [34, principal, 'init' or 'rescue', hash]        [34, principal, 'keyCreate', hash, owner, ttlMs?, ...roles]
 *   [34, principal, 'keyRevoke', id]                 [34, principal, 'roleDelete', name]
 *   [34, principal, 'roleSet', name, space-separated principals or null, ...(prefix, verb bits) or null]
 *
 * A conditional change of a role has ['ifVersion', version] before its kind.
 */

import { LIMITS } from '../limits.js'
import { OP } from '../ops.js'
import { invalidArgument } from '../protocol-error.js'
import { checkCount, checkInteger, checkText } from '../validate/checks.js'
import { describe } from '../validate/text.js'
import { checkKeyTtlMs, type Rule, VERBS } from './access.js'

export type AccessChange =
  /** Gives `admin` this key and all permissions: `init` only while authentication is disabled, `rescue` at any time. */
  | { readonly kind: 'init' | 'rescue'; readonly hash: string }
  /** `roles` are added to the owner's existing roles. */
  | {
      readonly kind: 'keyCreate'
      readonly hash: string
      readonly owner: string
      readonly roles: readonly string[]
      /** Format 4. If omitted, the key never expires. */
      readonly ttlMs?: number
    }
  | { readonly kind: 'keyRevoke'; readonly id: string }
  | {
      readonly kind: 'roleSet'
      readonly name: string
      /** Null keeps the current rules. */
      readonly rules: readonly Rule[] | null
      /** Null keeps the current principals. */
      readonly principals: readonly string[] | null
      /** Format 5. The version that the role must have; 0 means that it must not exist. */
      readonly ifVersion?: number
    }
  | { readonly kind: 'roleDelete'; readonly name: string; readonly ifVersion?: number }

export interface AccessCommand {
  readonly op: typeof OP.accessChange
  readonly principal: string
  readonly change: AccessChange
}

export function accessFields({ op, principal, change }: AccessCommand): readonly unknown[] {
  const head = [op, principal, ...('ifVersion' in change ? ['ifVersion', change.ifVersion] : []), change.kind]
  switch (change.kind) {
    case 'init':
    case 'rescue':
      return [...head, change.hash]
    case 'keyCreate':
      return [
        ...head,
        change.hash,
        change.owner,
        ...(change.ttlMs === undefined ? [] : [change.ttlMs]),
        ...change.roles,
      ]
    case 'keyRevoke':
      return [...head, change.id]
    case 'roleSet':
      return [
        ...head,
        change.name,
        change.principals?.join(' ') ?? null,
        ...(change.rules === null ? [null] : ruleFields(change.rules)),
      ]
    case 'roleDelete':
      return [...head, change.name]
  }
}

/** Decodes an access command. Throws ProtocolError if it is malformed or unknown to this version. */
export function accessOfFields(f: readonly unknown[]): AccessCommand {
  const change = f[2] === 'ifVersion' ? decodeConditionalChange(f) : decodeChange(f)
  return { op: OP.accessChange, principal: checkText(f[1], 'principal'), change }
}

function decodeConditionalChange([op, principal, , version, ...rest]: readonly unknown[]): AccessChange {
  const change = decodeChange([op, principal, ...rest])
  if (change.kind !== 'roleSet' && change.kind !== 'roleDelete')
    throw invalidArgument(`${change.kind} cannot be conditional`)
  return { ...change, ifVersion: checkInteger(version, 'ifVersion', 0, LIMITS.tokenMax) }
}

function decodeChange(f: readonly unknown[]): AccessChange {
  const kind = f[2]
  const target = checkText(f[3], 'key or role')
  if (kind === 'keyCreate') {
    const expires = typeof f[5] === 'number'
    const roles = f.slice(expires ? 6 : 5).map((role) => checkText(role, 'role'))
    const owner = checkText(f[4], 'owner')
    return { kind, hash: target, owner, roles, ...(expires && { ttlMs: checkKeyTtlMs(f[5], 'ttlMs') }) }
  }
  if (kind === 'roleSet') {
    const principals = f[4] === null ? null : principalsOf(checkText(f[4], 'principals'))
    return { kind, name: target, principals, rules: f.length === 6 && f[5] === null ? null : rulesOfFields(f.slice(5)) }
  }
  checkCount(f, 4, 'accessChange')
  if (kind === 'init' || kind === 'rescue') return { kind, hash: target }
  if (kind === 'keyRevoke') return { kind, id: target }
  if (kind === 'roleDelete') return { kind, name: target }
  throw invalidArgument(`unknown kind of access change: ${describe(kind)}`)
}

/** Splits a space-separated list of principals. */
export const principalsOf = (text: string): string[] => (text === '' ? [] : text.split(' '))

export function ruleFields(rules: readonly Rule[]): readonly unknown[] {
  return rules.flatMap(({ prefix, verbs }) => [
    prefix,
    verbs.reduce((bits, verb) => bits | (1 << VERBS.indexOf(verb)), 0),
  ])
}

/** Decodes rules. Throws ProtocolError if they are malformed or use a verb unknown to this version. */
export function rulesOfFields(f: readonly unknown[]): Rule[] {
  const rules: Rule[] = []
  for (let at = 0; at < f.length; at += 2) {
    const bits = checkInteger(f[at + 1], 'verbs', 1, 2 ** VERBS.length - 1)
    rules.push({ prefix: checkText(f[at], 'prefix'), verbs: VERBS.filter((_, i) => (bits & (1 << i)) !== 0) })
  }
  return rules
}

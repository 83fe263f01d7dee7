/**
 * Who may do what: verbs, rules, principals, and the checks of each. No check here may repeat a value that could be a secret.
 */

import { LIMITS } from '../limits.js'
import { ProtocolError } from '../protocol-error.js'
import { checkText } from '../validate/checks.js'
import { checkName, checkPrefix } from '../validate/names.js'
import { describe } from '../validate/text.js'
import { isOwnKey } from './credentials.js'

/** No verb includes another. The place of each is its bit in the log and on disk: new ones go to the end. */
export const VERBS = [
  'lease:read',
  'lease:hold',
  'lease:operate',
  'quota:read',
  'quota:take',
  'quota:set',
  'pool:read',
  'pool:join',
  'pool:set',
  'history:read',
  'cluster:read',
  'cluster:operate',
  'access:manage',
] as const
export type Verb = (typeof VERBS)[number]

/** These verbs are about the cluster as a whole. Their name, and the prefix of their rules, is the empty one. */
export const isNameless = (verb: Verb): boolean => verb.startsWith('cluster:') || verb === 'access:manage'

/** Allows the verbs on every name that begins with the prefix. */
export interface Rule {
  readonly prefix: string
  readonly verbs: readonly Verb[]
}

export interface Role {
  readonly name: string
  /** The place of its last change in the log. */
  readonly version: number
  readonly rules: readonly Rule[]
  /** Who has it. One that ends in `*` stands for all that begin so. */
  readonly principals: readonly string[]
}

/** What the cluster keeps of a bearer key. */
export interface AccessKey {
  readonly id: string
  /** SHA-256 of the key, in lower-case hex. */
  readonly hash: string
  readonly principal: string
  readonly createdBy: string
  /** The leader's wall clock, for people. */
  readonly createdMs: number
}

/** The role that may do everything, and the principal of the first key. */
export const ADMIN = 'admin'

/** Principals of certificates and of tokens begin so. Thus no authority and no issuer can name the owner of a key, or each other's. */
export const REALM = { certificate: 'cert:', token: 'jwt:' } as const

const refuse = (detail: string) => new ProtocolError('INVALID_ARGUMENT', detail)

export function checkVerb(value: unknown): Verb {
  if (VERBS.includes(value as Verb)) return value as Verb
  throw refuse(`verb must be one of ${VERBS.join(', ')}, not ${describe(value)}`)
}

/** Returns the rule with each verb once, in the order of VERBS. */
export function checkRule(rule: { readonly prefix: unknown; readonly verbs: readonly unknown[] }): Rule {
  if (checkText(rule.prefix, 'prefix').endsWith('*'))
    throw refuse('prefix needs no *: it stands for every name that begins with it, and the empty one for all')
  const prefix = checkPrefix(rule.prefix, 'prefix')
  const verbs = rule.verbs.map(checkVerb)
  if (verbs.length === 0) throw refuse('a rule needs a verb')
  const nameless = verbs.find(isNameless)
  if (nameless !== undefined && prefix !== '') throw refuse(`${nameless} is about no name: its rule has no prefix`)
  return { prefix, verbs: VERBS.filter((verb) => verbs.includes(verb)) }
}

/** A principal as a role names it: visible ASCII, and a `*` at the end alone. */
export function checkPrincipal(value: unknown): string {
  const text = checkText(value, 'principal')
  if (text !== '' && text.length <= LIMITS.nameBytesMax && /^[!-)+-~]*\*?$/.test(text)) return noKey(text)
  throw refuse(`principal must be 1 to ${LIMITS.nameBytesMax} visible ASCII characters, with a * at the end alone`)
}

/** The principal of a key. */
export function checkOwner(value: unknown): string {
  const name = noKey(checkName(value, 'principal'))
  const realm = Object.values(REALM).find((one) => name.startsWith(one))
  if (realm !== undefined) throw refuse(`principals that begin with ${realm} have no keys`)
  return name
}

/** A key that was pasted into the wrong place would stand in the history for good. */
function noKey(principal: string): string {
  if (isOwnKey(principal)) throw refuse('principal must be a name, and this looks like a key')
  return principal
}

/** Keys are told apart by the beginning of their hash. */
export const keyIdOf = (hash: string): string => hash.slice(0, 16)

export function checkKeyId(value: unknown): string {
  if (typeof value === 'string' && /^[0-9a-f]{16}$/.test(value)) return value
  throw refuse('id must be the 16 hex digits that the list of keys shows, not the key itself')
}

/** Parses and validates the operations of the lease model. */
import { InvalidOperation, type RecordedOperation, type Value } from './model.js'

export const TTL_MS_MAX = 86_400_000
const NAME_CHARS_MAX = 255

/** The terms of a grant: its holder, its TTL, and the lock-delay that follows expiry or revocation. */
export interface GrantTerms {
  /** Null if the history does not name it. */
  readonly holder: string | null
  readonly ttlMs: number
  readonly delayMs: number
}

export interface LeaseAction extends GrantTerms {
  readonly f: 'acquire' | 'await' | 'renew' | 'release' | 'transfer' | 'revoke' | 'get'
  /** For renew, release and transfer: the fencing token that the caller presented. */
  readonly token: number
  /** For transfer: the recipient. */
  readonly to: string | null
  /** For acquire: whether it may wait. */
  readonly waits: boolean
  readonly priority: number
  /** For await, and for an acquire that can be awaited. */
  readonly ticket: string | null
  /** For acquire and await: how long the grant or offer lasts at least without a renewal. 0 means its TTL. */
  readonly durationMs: number
  /** Whether the result is an offer, which a renewal must claim. */
  readonly offered: boolean
  /**
   * Null if unknown. For acquire, await, revoke and get: a fencing token, 0 for a null result, or `QUEUED`. For the
   * other operations: 1 for true and 0 for false.
   */
  readonly output: number | null
}
/** The output of an acquire that returned "queued". */
export const QUEUED = -2

type Fields = { readonly [name: string]: Value }
type Check = (value: Value) => boolean

export const isToken = (value: Value | undefined): value is number =>
  Number.isSafeInteger(value) && (value as number) > 0
const isDuration: Check = (value) => isToken(value) && value <= TTL_MS_MAX
const isName: Check = (value) => typeof value === 'string' && value.length > 0 && value.length <= NAME_CHARS_MAX

const durationMessage = (name: string) => `${name} must be an integer from 1 to ${TTL_MS_MAX}`
const stringMessage = (name: string) => `${name} must be a string of 1 to ${NAME_CHARS_MAX} characters`
/** The validator and error message of each field. */
const FIELDS: Readonly<Record<string, readonly [Check, string]>> = {
  token: [isToken, 'token must be an integer from 1'],
  ttlMs: [isDuration, durationMessage('ttlMs')],
  waitMs: [isDuration, durationMessage('waitMs')],
  lockDelayMs: [isDuration, durationMessage('lockDelayMs')],
  holder: [isName, stringMessage('holder')],
  to: [isName, stringMessage('to')],
  ticket: [isName, stringMessage('ticket')],
  priority: [(value) => Number.isSafeInteger(value), 'priority must be an integer'],
}
/** The required and optional input fields of each operation. */
const SHAPES: Readonly<Record<string, readonly [must: readonly string[], may: readonly string[]]>> = {
  acquire: [['ttlMs'], ['holder', 'waitMs', 'priority', 'lockDelayMs', 'ticket']],
  await: [['ticket'], []],
  renew: [['token', 'ttlMs'], []],
  release: [['token'], []],
  transfer: [['token', 'to'], []],
  revoke: [[], []],
  get: [[], []],
}

export function parseLeaseAction({ f, input, output }: RecordedOperation): LeaseAction | InvalidOperation {
  const [required, optional] = SHAPES[f]!
  const fields = fieldsOf(input)
  const names = fields === null ? [] : Object.keys(fields)
  const known = names.every((name) => required.includes(name) || optional.includes(name))
  if (fields === null || !known || required.some((name) => !names.includes(name))) {
    const shape = required.length === 0 ? 'without a value' : `with {${required.map((name) => `"${name}"`).join(', ')}}`
    const more = optional.length === 0 ? '' : `, and optionally ${optional.join(', ')}`
    return new InvalidOperation(`${f} must be invoked ${shape}${more}`)
  }
  for (const name of names) {
    const [check, message] = FIELDS[name]!
    if (!check(fields[name]!)) return new InvalidOperation(message)
  }
  if (names.includes('ticket') && f === 'acquire' && !names.includes('waitMs'))
    return new InvalidOperation('ticket requires waitMs')
  return buildAction(f as LeaseAction['f'], fields, output)
}

function buildAction(
  f: LeaseAction['f'],
  fields: Fields,
  output: RecordedOperation['output'],
): LeaseAction | InvalidOperation {
  const { token = 0, ttlMs = 0, waitMs = 0, lockDelayMs = 0, priority = 0 } = fields as Record<string, number>
  const { holder = null, to = null, ticket = null } = fields as Record<string, string>
  const action = {
    f,
    token,
    to,
    ttlMs,
    delayMs: lockDelayMs,
    holder,
    priority,
    ticket,
    waits: waitMs > 0,
    durationMs: ttlMs,
    offered: false,
  }
  if (output === null) return { ...action, output: null }
  const { value } = output
  if (f === 'renew' || f === 'release' || f === 'transfer')
    return typeof value === 'boolean'
      ? { ...action, output: Number(value) }
      : new InvalidOperation(`${f} must return true or false`)
  if (value === null) return { ...action, output: 0 }
  if (isToken(value)) return { ...action, output: value }
  if (f === 'acquire' && value === 'queued' && ticket !== null) return { ...action, output: QUEUED }
  const offer = f === 'await' || action.waits ? parseOffer(value) : null
  if (offer !== null) return { ...action, output: offer.token, durationMs: offer.claimWithinMs, offered: true }
  const others = { acquire: ', an offer if it has waitMs, or "queued" if it has a ticket', await: ', an offer' }
  return new InvalidOperation(`${f} must return a token or null${others[f as 'acquire' | 'await'] ?? ''}`)
}

function parseOffer(value: Value): { token: number; claimWithinMs: number } | null {
  const fields = fieldsOf(value)
  if (fields === null || Object.keys(fields).sort().join() !== 'claimWithinMs,token') return null
  const { token, claimWithinMs } = fields
  return isToken(token) && isDuration(claimWithinMs!) ? { token, claimWithinMs: claimWithinMs as number } : null
}

function fieldsOf(value: Value): Fields | null {
  if (value === null) return {}
  return typeof value === 'object' && !Array.isArray(value) ? (value as Fields) : null
}

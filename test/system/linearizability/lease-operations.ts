/** Parses and validates the operations of the lease model. */
import { InvalidOperation, type RecordedOperation, type Value } from './model.js'

export const TTL_MS_MAX = 86_400_000
const NAME_CHARS_MAX = 255
const SLOTS_MAX = 10_000

/** The terms of a grant: its holder, its TTL, its `slots`, and the lock-delay that follows expiry or revocation. */
export interface GrantTerms {
  /** Null if the history does not name it. */
  readonly holder: string | null
  readonly ttlMs: number
  readonly delayMs: number
  readonly slots: number
}

export interface LeaseAction extends GrantTerms {
  readonly f: 'acquire' | 'await' | 'renew' | 'release' | 'transfer' | 'revoke' | 'get'
  /** For renew, release, transfer and revoke: the fencing token that the caller presented, or `NONE`. */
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
  /** For acquire and await: the slot, if the result names one. */
  readonly slot: number | null
  /** The fencing tokens that the result shows to have been granted. For get: all that are live. */
  readonly tokens: readonly number[]
  /**
   * Null if unknown. For acquire, await, revoke and get: the (first) fencing token, `NONE` or `QUEUED`. For the
   * other operations: 1 for true and `NONE` for false.
   */
  readonly output: number | null
}
/** An absent token, or a result of null or false. */
export const NONE = 0
/** The output of an acquire that returned "queued". */
export const QUEUED = -2

type Fields = { readonly [name: string]: Value }
type Check = (value: Value) => boolean

export const isToken = (value: Value | undefined): value is number =>
  Number.isSafeInteger(value) && (value as number) > 0
const isDuration: Check = (value) => isToken(value) && value <= TTL_MS_MAX
const isSlot: Check = (value) => value === 0 || (isToken(value) && value < SLOTS_MAX)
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
  slots: [(value) => isToken(value) && value <= SLOTS_MAX, `slots must be an integer from 1 to ${SLOTS_MAX}`],
  priority: [(value) => Number.isSafeInteger(value), 'priority must be an integer'],
}
/** The required and optional input fields of each operation. */
const SHAPES: Readonly<Record<string, readonly [must: readonly string[], may: readonly string[]]>> = {
  acquire: [['ttlMs'], ['holder', 'waitMs', 'priority', 'lockDelayMs', 'ticket', 'slots']],
  await: [['ticket'], []],
  renew: [['token', 'ttlMs'], []],
  release: [['token'], []],
  transfer: [['token', 'to'], []],
  revoke: [[], ['token']],
  get: [[], []],
}

export function parseLeaseAction({ f, input, output }: RecordedOperation): LeaseAction | InvalidOperation {
  const [required, optional] = SHAPES[f]!
  const fields = fieldsOf(input)
  const names = fields === null ? [] : Object.keys(fields)
  const known = names.every((name) => required.includes(name) || optional.includes(name))
  if (fields === null || !known || required.some((name) => !names.includes(name))) {
    const shape = required.length === 0 ? 'without a value' : `with {${required.map((name) => `"${name}"`).join(', ')}}`
    const more =
      optional.length === 0 ? '' : `, ${required.length === 0 ? 'or with' : 'and optionally'} ${optional.join(', ')}`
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
  const {
    token = NONE,
    ttlMs = 0,
    waitMs = 0,
    lockDelayMs = 0,
    priority = 0,
    slots = 1,
  } = fields as Record<string, number>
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
    slots,
    slot: null,
    tokens: [],
  }
  if (output === null) return { ...action, output: null }
  const { value } = output
  if (f === 'renew' || f === 'release' || f === 'transfer')
    return typeof value === 'boolean'
      ? { ...action, output: Number(value), tokens: value ? [token] : [] }
      : new InvalidOperation(`${f} must return true or false`)
  if (value === null) return { ...action, output: NONE }
  if (isToken(value)) return { ...action, output: value, tokens: [value] }
  if (f === 'get' && isTokenList(value)) return { ...action, output: value[0] ?? NONE, tokens: value }
  if (f === 'acquire' && value === 'queued' && ticket !== null) return { ...action, output: QUEUED }
  const grant = f === 'await' || f === 'acquire' ? parseGrant(value, f === 'await' || action.waits) : null
  if (grant !== null) return { ...action, ...grant }
  return new InvalidOperation(`${f} must return a token or null${OTHER_RESULTS[f]}`)
}

const OTHER_RESULTS = {
  acquire: ', an offer if it has waitMs, "queued" if it has a ticket, or {"token", "slot"}',
  await: ', an offer, or {"token", "slot"}',
  get: `, or an array of at most ${SLOTS_MAX} increasing tokens`,
  revoke: '',
}

const isTokenList = (value: Value): value is readonly number[] =>
  Array.isArray(value) &&
  value.length <= SLOTS_MAX &&
  value.every((token, at) => isToken(token) && token > (value[at - 1] ?? 0))

/** Parses a result that has a `slot`, a `claimWithinMs` or both. */
function parseGrant(value: Value, mayBeOffer: boolean): (Partial<LeaseAction> & { output: number }) | null {
  const { token, slot, claimWithinMs, ...unknown } = fieldsOf(value) ?? {}
  if (!isToken(token) || Object.keys(unknown).length > 0 || (slot !== undefined && !isSlot(slot))) return null
  const grant = { output: token, tokens: [token], slot: (slot ?? null) as number | null }
  if (claimWithinMs === undefined) return slot === undefined ? null : grant
  return mayBeOffer && isDuration(claimWithinMs)
    ? { ...grant, durationMs: claimWithinMs as number, offered: true }
    : null
}

function fieldsOf(value: Value): Fields | null {
  if (value === null) return {}
  return typeof value === 'object' && !Array.isArray(value) ? (value as Fields) : null
}

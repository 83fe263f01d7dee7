/**
 * The fencing rule, and the keys under which a store keeps what the rule needs. A grant is superseded by a higher token
 * that could not have been held together with it: in the same slot, or if either grant is exclusive.
 *
 * | key | highest token of |
 * |---|---|
 * | `RESOURCE` | exclusive grants |
 * | `RESOURCE#slot:any` | shared grants |
 * | `RESOURCE#slot:N` | shared grants in slot N |
 */
import { checkInteger, checkSlots, checkToken } from '@leasehold/protocol'
import { checked } from '../errors.js'

/** A fencing token with the slot of its grant. A `Lease` is one, and so is the response to an HTTP acquire. */
export interface SlotToken {
  /** The fencing token. */
  readonly token: number
  /** The slot that the grant occupies, from 0. */
  readonly slot: number
  /** The `slots` option of the acquire. 1 means that the grant is exclusive. */
  readonly slots: number
}

/** A lease, or only the fencing token of an exclusive one. */
export type TokenLike = number | SlotToken

/** A whole number as database drivers return it: a number, a bigint, or a string of decimal digits. */
export type IntegerLike = number | bigint | string

/** A {@link TokenLike} whose numbers may have been read from a database or a message. */
export type AnyToken = IntegerLike | { readonly [Field in keyof SlotToken]: IntegerLike }

/** The keys that one check uses. The token passes if neither `own` nor `other` holds a higher one. */
export interface FenceKeys {
  /** Records the token. */
  readonly own: string
  /** The key of the other kind of grant, which is only read. */
  readonly other: string
  /** Also records the token of a shared grant, for exclusive ones to read. Null for an exclusive grant. */
  readonly anySlot: string | null
}

const SLOT_SUFFIX = '#slot:'

const DECIMAL = /^(?:0|[1-9][0-9]{0,15})$/

/** Converts a string or a bigint only if it is exactly a safe integer. Other values are left for the check to reject. */
function toNumber(value: unknown): unknown {
  if (typeof value !== 'string' && typeof value !== 'bigint') return value
  return DECIMAL.test(String(value)) && Number.isSafeInteger(Number(value)) ? Number(value) : value
}

/** Validates a fencing token or a lease. Throws `INVALID_ARGUMENT`. */
export function checkedGrant(value: AnyToken): SlotToken {
  return checked(() => {
    if (typeof value !== 'object' || value === null) return { token: checkToken(toNumber(value)), slot: 0, slots: 1 }
    const token = checkToken(toNumber(value.token))
    const slots = checkSlots(toNumber(value.slots))
    return { token, slot: checkInteger(toNumber(value.slot), 'slot', 0, slots - 1), slots }
  })
}

/** Validates the argument of a store's `raise`: a fencing token, or 0, which only reads. Throws `INVALID_ARGUMENT`. */
export const checkedRaise = (token: IntegerLike): number =>
  token === 0 ? 0 : checked(() => checkToken(toNumber(token)))

export function fenceKeys(resource: string, { slot, slots }: SlotToken): FenceKeys {
  const anySlot = `${resource}${SLOT_SUFFIX}any`
  if (slots === 1) return { own: resource, other: anySlot, anySlot: null }
  return { own: `${resource}${SLOT_SUFFIX}${slot}`, other: resource, anySlot }
}

/** The part that all keys of one resource have in common. */
export function resourceOf(key: string): string {
  const at = key.indexOf(SLOT_SUFFIX)
  return at < 0 ? key : key.slice(0, at)
}

/** The vocabulary of operation declarations: types of fields, and the ways in which a field can be optional. */

import { type FencingToken, fencingToken } from '../brands.js'
import type { ArrayReader } from '../codec/array-reader.js'
import { LIMITS } from '../limits.js'
import { invalidValue } from '../protocol-error.js'
import { checkBoolean, checkInteger, checkText, checkToken } from '../validate/checks.js'
import { checkName } from '../validate/names.js'

export type JsonSchema = Readonly<Record<string, unknown>>

/** A field of a request or of a logged command. Unless it is `optional`, its position is its order of declaration. */
export interface Field<T = unknown> {
  readonly schema: JsonSchema
  /** Validates a caller's value. Throws a ProtocolError that names the field. */
  check(value: unknown, name: string): T
  /** Validates a logged value. It ignores limits, because a later, lower one must not make the log unreadable. */
  checkLogged(value: unknown, name: string): T
  /** The value if an HTTP request has none. */
  readonly default?: T
  /** The first format that can log this value, if that is later than the operation's. */
  formatOf?(value: T): number
  /** Not in a session's request body. Its value comes from the caller's identity. */
  readonly from?: 'caller'
  readonly composite?: Composite<T>
  readonly optional?: Tagged | Trailing | 'groups'
}

/** The encoding of a value that takes several elements, since requests and commands are flat arrays. */
export interface Composite<T> {
  write(value: T): readonly unknown[]
  read(reader: ArrayReader): T
  /** A part of the value that a later release appended after the operation's trailing fields. */
  readonly trailer?: { write(value: T): readonly unknown[]; read(value: T, reader: ArrayReader): T }
}

interface Gated {
  /** The first format that has the field. */
  readonly format: number
  /** A value that means the same as omitting the field. */
  readonly absent?: unknown
}

export interface Tagged extends Gated {
  /** Identifies the field within its operation. Tags ascend in the order of declaration, and are never reused. */
  readonly tag: number
}

export interface Trailing extends Gated {
  /** `joined`: present whenever the field before it is. `always`: encoded even if absent. */
  readonly presence?: 'joined' | 'always'
}

/** An optional field. Every one that is added from format 5 on is declared this way. */
export const tagged = <F extends Field>(field: F, optional: Tagged) => ({ ...field, optional })

/** An optional field of formats 1 to 4, which is recognized by the length of the array. Do not add any. */
export const trailing = <F extends Field>(field: F, optional: Trailing) => ({ ...field, optional })

export function scalar<T>(schema: JsonSchema, check: Field<T>['check'], checkLogged = check): Field<T> {
  return { schema, check, checkLogged }
}

export function composite<T>(check: Field<T>['check'], encoding: Composite<T>): Field<T> {
  return { ...scalar({}, check), composite: encoding }
}

/** A composite field that only members create, so it needs no check besides that of its decoder. */
export const internal = <T>(encoding: Composite<T>): Field<T> => composite((value) => value as T, encoding)

export function integer(minimum: number, maximum: number, description: string): Field<number> {
  const least = minimum < 0 ? Number.MIN_SAFE_INTEGER : 0
  return scalar(
    { type: 'integer', minimum, ...(maximum < Number.MAX_SAFE_INTEGER && { maximum }), description },
    (value, name) => checkInteger(value, name, minimum, maximum),
    (value, name) => checkInteger(value, name, least, Number.MAX_SAFE_INTEGER),
  )
}

export const natural = <T extends number = number>(description: string) =>
  integer(0, Number.MAX_SAFE_INTEGER, description) as Field<T>

export const flag = (description: string): Field<boolean> => scalar({ type: 'boolean', description }, checkBoolean)

export const text = (description: string, check: Field<string>['check'] = checkText): Field<string> =>
  scalar({ type: 'string', description }, check, checkText)

export function choice<const T extends string>(values: readonly T[], description: string): Field<T> {
  const schema = { anyOf: values.map((one) => ({ type: 'string', const: one })), description }
  return scalar(schema, (given, name) => {
    const found = values.find((one) => one === given)
    if (found === undefined) throw invalidValue(name, values.join(' or '), given)
    return found
  })
}

export function nullable<T>(field: Field<T>): Field<T | null> {
  return scalar(
    { anyOf: [field.schema, { type: 'null' }] },
    (value, name) => (value === null ? null : field.check(value, name)),
    (value, name) => (value === null ? null : field.checkLogged(value, name)),
  )
}

export const withDefault = <T>(field: Field<T>, value: T) => ({ ...field, default: value })

export const NAME = text(
  '1 to 255 characters from A-Z a-z 0-9 . _ : @ / -, with no empty, `.` or `..` segment between slashes',
  checkName,
)

/** A name whose description starts with what it names. */
export const named = (meaning: string): Field<string> => text(`${meaning}. ${NAME.schema.description}`, checkName)

export const TOKEN: Field<FencingToken> = scalar(
  { type: 'integer', minimum: 1, maximum: LIMITS.tokenMax, description: 'Fencing token' },
  (value, name) => fencingToken(checkToken(value, name)),
)

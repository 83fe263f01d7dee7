/** Rejects the arguments that a reset, a delete or a revoke would ignore, and so destroy more than was meant. */

import { inspect } from 'node:util'
import { isSet } from 'node:util/types'
import { findWrongOption, isResourceField } from '@leasehold/protocol'
import { invalidArgument } from '../errors.js'
import type { RevokeOptions } from '../types.js'

/** The options that limit what each call destroys. */
const LIMITING_OPTIONS: Readonly<Record<string, readonly string[]>> = {
  resetKey: ['only'],
  deleteQuota: ['keepUsage', 'ifVersion'],
  deletePool: ['ifVersion'],
  revoke: ['token'],
}

/** Throws INVALID_ARGUMENT. `extra` has the arguments after the options. */
export function checkDestructiveOptions(call: string, options: unknown, extra: readonly unknown[]): void {
  if (isCalledBack(options, extra)) return
  const limiting = LIMITING_OPTIONS[call] ?? []
  if (options === true || Array.isArray(options) || ['string', 'number', 'bigint'].includes(typeof options)) {
    const value = limiting[0]?.startsWith('keep') ? true : options
    const example = limiting.length === 0 ? '' : `, such as { ${limiting[0]}: ${inspect(value)} }`
    throw invalidArgument(`the options of ${call} must be an object${example}, not ${inspect(options)}`)
  }
  const stray = extra.find((one) => one !== undefined)
  if (stray !== undefined)
    throw invalidArgument(
      `${call} has no argument after its options, but got ${inspect(stray)}; pass one options object`,
    )
  const given: Record<string, unknown> = Object(options)
  for (const [option, value] of Object.entries(given)) {
    if (limiting.includes(option) || isResourceField(option, given)) continue
    const wrong = findWrongOption(call, option, value)
    if (wrong === null) continue
    if ('why' in wrong) throw invalidArgument(`${call} has no option ${option}: ${wrong.why}`)
    if (given[wrong.meant] === undefined)
      throw invalidArgument(`${call} has no option ${option}: did you mean ${wrong.meant}?`)
  }
}

/**
 * Returns the options of `revoke(name, options)`, or of `revoke(name, token, options)`, which has the form of `resume()`.
 * `args` are those after the name. Throws INVALID_ARGUMENT.
 */
export function parseRevokeArguments(args: readonly unknown[]): RevokeOptions {
  const [first, ...rest] = args
  const hasToken = isDigits(first) && !isCalledBack(first, rest)
  const [given = {}, ...extra] = hasToken ? rest : args
  checkDestructiveOptions('revoke', given, extra)
  const options = given as RevokeOptions
  if (!hasToken) return options
  const token = Number(first)
  if ((options?.token ?? token) !== token)
    throw invalidArgument(`revoke got two tokens, ${token} and ${inspect(options.token)}; pass only one`)
  return { ...options, token }
}

const isDigits = (value: unknown): boolean =>
  ['number', 'bigint', 'string'].includes(typeof value) && /^\d+$/.test(String(value))

/** Whether the arguments are those that an array, a Set or `process.on('SIGTERM')` passes to a bound method. */
function isCalledBack(options: unknown, [last]: readonly unknown[]): boolean {
  if (typeof options === 'number') return Array.isArray(last)
  return typeof options === 'string' && (isSet(last) || (options.startsWith('SIG') && typeof last === 'number'))
}

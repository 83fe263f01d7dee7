/**
 * The `Leasehold-Sequence` header, `ID:NUMBER:LOWEST`. It gives an HTTP client what a session has: a scope of numbered
 * requests, and an ack mark that lets the cluster drop the records of answered ones.
 */
import type { RequestToken } from './operations/operation.js'
import { invalidArgument } from './protocol-error.js'
import { describe } from './validate/text.js'

/** The other scopes are `s:` (a session), `p:` (a principal's idempotency keys) and `m:` (a member). */
const SCOPE_PREFIX = 'h:'
const SYNTAX = /^([\w-]{16,64}):([1-9]\d{0,15}):([1-9]\d{0,15})$/

export const isSequenceScope = (scope: string): boolean => scope.startsWith(SCOPE_PREFIX)

/** Throws ProtocolError INVALID_ARGUMENT. */
export function parseSequence(header: string): Omit<RequestToken, 'knownMs'> {
  const [, id, numberText, lowestText] = SYNTAX.exec(header) ?? []
  const key = Number(numberText)
  const lowest = Number(lowestText)
  if (!(lowest <= key && Number.isSafeInteger(key))) {
    throw invalidArgument(
      'Leasehold-Sequence must be ID:NUMBER:LOWEST, with an ID of 16 to 64 characters from A-Z a-z 0-9 _ - and ' +
        `1 <= LOWEST <= NUMBER <= ${Number.MAX_SAFE_INTEGER}, not ${describe(header)}`,
    )
  }
  // 1 acknowledges nothing. With 0 no mark is stored, so an ID that is used once costs as much as an Idempotency-Key.
  return { scope: SCOPE_PREFIX + id, key, lowest: lowest === 1 ? 0 : lowest }
}

/** Maps replies that are not a result to errors, and to what they prove about the request. */

import type { ErrorCode } from '@leasehold/protocol/core'
import { type Executed, LeaseholdError, NeverAdmittedError, overloadedError } from '../errors.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import type { Call, Rejection } from './call.js'

/** What a member said in place of an answer. */
function rejectionError(
  { code, detail: original, retryAfterMs, extra: more }: Rejection,
  executed: Executed,
): LeaseholdError {
  // A member speaks of one attempt.
  const detail =
    executed === 'unknown' ? original.replace(/nothing was \w+$/, 'another attempt may have been executed') : original
  if (code === 'OVERLOADED') return overloadedError(detail, { executed, retryAfterMs })
  const [cost, limit] = more
  if (code === 'INVALID_ARGUMENT' && typeof cost === 'number' && typeof limit === 'number') {
    return new NeverAdmittedError(detail, cost, limit)
  }
  return new LeaseholdError(code, detail, { executed, retryAfterMs })
}

/** Why a request has no answer: the last refusal, or else that nobody answered. */
export function noReplyError(
  { executed, rejection }: Pick<Call, 'executed' | 'rejection'>,
  connections: ConnectionManager,
): LeaseholdError {
  if (rejection !== null) return rejectionError(rejection, executed)
  const reason = connections.open ? `${connections.endpoint} did not answer in time` : connections.disconnectReason
  return new LeaseholdError('UNREACHABLE', `No member could be reached in time: ${reason}`, { executed })
}

const DEFINITIVE: ReadonlySet<ErrorCode> = new Set([
  'LEASE_HELD',
  'LEASE_LOST',
  'LEASE_NOT_FOUND',
  'NO_SUCH_WAITER',
  'CURSOR_COMPACTED',
  'AUDIT_CORRUPT',
  'QUOTA_NOT_FOUND',
  'QUOTA_EXCEEDED',
  'QUOTA_CONFLICT',
  'VERSION_CHANGED',
  'POOL_NOT_FOUND',
  'POOL_CONFLICT',
  'POOL_FULL',
  'SHARD_NOT_FOUND',
])

/** What one reply with an error's code tells about its attempt: executed with this outcome, refused, or not known. */
export function executionStatus(code: ErrorCode): Executed {
  if (DEFINITIVE.has(code)) return 'yes'
  return code === 'OUTCOME_UNKNOWN' || code === 'INTERNAL' ? 'unknown' : 'no'
}

/**
 * The error table: each code's wire number, HTTP status, retryability and default message. docs/errors.md is generated
 * from it by `npm run docs`. Wire numbers are never reused.
 */

interface ErrorRow {
  /** The reply code in the session protocol; 0 for client-side errors. */
  readonly wire: number
  /** The HTTP status; 0 for client-side errors. */
  readonly status: number
  /** Whether the same request may succeed later. */
  readonly retryable: boolean
  readonly title: string
  readonly help: string
}

const row = (wire: number, status: number, retryable: boolean, title: string, help: string): ErrorRow => ({
  wire,
  status,
  retryable,
  title,
  help,
})

export const ERRORS = {
  INVALID_ARGUMENT: row(10, 400, false, 'Invalid argument', 'Correct the field that the detail names.'),
  UNAUTHENTICATED: row(11, 401, false, 'Not authenticated', 'Send a valid credential.'),
  FORBIDDEN: row(12, 403, false, 'Not allowed', 'Ask for a role that may do this.'),
  ROUTE_NOT_FOUND: row(13, 404, false, 'No such route', 'See /openapi.json for the routes.'),
  LEASE_NOT_FOUND: row(14, 404, false, 'No such lease', 'Nobody holds this name now; its history may tell more.'),
  METHOD_NOT_ALLOWED: row(15, 405, false, 'Method not allowed', 'The Allow header lists the methods of this route.'),
  NOT_ACCEPTABLE: row(16, 406, false, 'Not acceptable', 'Accept application/json or application/msgpack.'),
  LEASE_HELD: row(17, 409, true, 'Held by somebody else', 'Wait (waitMs), or try again once remainingMs has passed.'),
  NO_SUCH_WAITER: row(
    18,
    409,
    true,
    'Nobody of that name waits',
    'The lease is kept; transfer once the successor waits.',
  ),
  LEASE_LOST: row(19, 410, false, 'The grant has ended', 'The reason says how. Acquire again for a new grant.'),
  STALE: row(
    20,
    410,
    false,
    'Too old to be judged',
    'This request token is past its retention; it was not executed now. Look at the state, then use a new token.',
  ),
  CURSOR_COMPACTED: row(
    21,
    410,
    false,
    'The cursor is gone',
    'Events after this cursor were trimmed, or it is of another cluster. Start over without a cursor.',
  ),
  TOO_LARGE: row(22, 413, false, 'Too large', 'Keep within the limit that the detail names.'),
  UNSUPPORTED_MEDIA_TYPE: row(
    23,
    415,
    false,
    'Unsupported media type',
    'Send application/json or application/msgpack.',
  ),
  IDEMPOTENCY_MISMATCH: row(
    24,
    422,
    false,
    'Same token, other parameters',
    'A request token names one request. Make a new one for a new request.',
  ),
  LIMIT_REACHED: row(25, 503, true, 'A limit is reached', 'The detail names the limit. Nothing was executed.'),
  OVERLOADED: row(26, 503, true, 'Overloaded', 'Nothing was executed. Come back after retryAfterMs.'),
  NO_QUORUM: row(27, 503, true, 'No quorum', 'Most members are away. Nothing was executed.'),
  SHUTTING_DOWN: row(28, 503, true, 'Shutting down', 'Nothing was executed. Use another member, or come back.'),
  OUTCOME_UNKNOWN: row(
    29,
    504,
    true,
    'Outcome unknown',
    'The request may or may not have been executed. Repeat it with the same request token.',
  ),
  AUDIT_CORRUPT: row(
    30,
    500,
    false,
    'The audit is damaged here',
    'Rows of this part of the history fail their checks on this member. See leasehold history --verify.',
  ),
  INTERNAL: row(
    31,
    500,
    false,
    'Internal error',
    'This is a defect. The log of the server has the details under the request id.',
  ),
  MEMBER_NOT_FOUND: row(32, 404, false, 'No such member', 'See GET /v1/cluster for the members.'),
  MEMBERSHIP_CONFLICT: row(
    33,
    409,
    true,
    'The change of members does not fit',
    'The detail says what stands against it. Nothing was changed.',
  ),
  QUOTA_NOT_FOUND: row(34, 404, false, 'No such quota', 'See GET /v1/quotas for the names.'),
  QUOTA_EXCEEDED: row(35, 429, true, 'The quota is used up', 'Nothing was taken. Come back after retryAfterMs.'),
  QUOTA_CONFLICT: row(
    36,
    409,
    true,
    'The change of a quota does not fit',
    'The detail says what stands against it. Nothing was changed.',
  ),
  UPGRADE_PENDING: row(
    37,
    503,
    true,
    'Not before every member knows it',
    'Some member runs a version that does not know this. Finish the upgrade. Nothing was executed.',
  ),
  VERSION_CHANGED: row(
    38,
    412,
    false,
    'Changed meanwhile',
    'Somebody else has changed it since it was read. Read it again, and decide anew. Nothing was changed.',
  ),
  POOL_NOT_FOUND: row(39, 404, false, 'No such pool', 'See GET /v1/pools for the names.'),
  POOL_CONFLICT: row(
    40,
    409,
    true,
    'The change of a pool does not fit',
    'The detail says what stands against it. Nothing was changed.',
  ),
  POOL_FULL: row(
    41,
    409,
    true,
    'No shard is left',
    'Every other set of workers shares too many with some tenant. Add workers, or free a tenant.',
  ),
  SHARD_NOT_FOUND: row(42, 404, false, 'No such shard', 'Assign one first: the cluster keeps the shards of this pool.'),
  ROLE_NOT_FOUND: row(43, 404, false, 'No such role', 'See GET /v1/access/roles for the names.'),
  KEY_NOT_FOUND: row(44, 404, false, 'No such key', 'See GET /v1/access/keys for the ids.'),
  ACCESS_CONFLICT: row(
    45,
    409,
    false,
    'The change of access does not fit',
    'The detail says what stands against it. Nothing was changed.',
  ),
  ABORTED: row(0, 0, false, 'Aborted by the caller', 'The signal that was passed in has fired.'),
  UNREACHABLE: row(
    0,
    0,
    true,
    'No member could be reached in time',
    'See executed for whether the request may have had an effect.',
  ),
  WRONG_CLUSTER: row(
    0,
    0,
    false,
    'Another cluster answers',
    'No endpoint belongs to the cluster that this client began with. Correct the endpoints, or create a new client.',
  ),
  CLOSED: row(0, 0, false, 'The client is closed', 'Create a new client.'),
} as const satisfies Record<string, ErrorRow>

/** A stable, machine-readable error code. Match on this, not on the message. */
export type ErrorCode = keyof typeof ERRORS

/** Reply code for success. */
export const OK = 0
/** Reply code: the lease is offered to a waiter or a transfer target, which must claim it in time by renewing. */
export const OFFERED = 1
/** Reply code: the acquire is queued. The final reply follows with the same request ID. */
export const QUEUED = 2

const byWire = new Map<number, ErrorCode>()
for (const code of Object.keys(ERRORS) as ErrorCode[]) if (ERRORS[code].wire > 0) byWire.set(ERRORS[code].wire, code)

/** Maps a wire number to its error code. Returns INTERNAL for a number unknown to this version. */
export function errorOfWire(wire: number): ErrorCode {
  return byWire.get(wire) ?? 'INTERNAL'
}

/**
 * Why a holder lost its lease.
 *
 * Reported by the cluster:
 * - `expired`: the TTL elapsed without a renewal. The client may also detect this itself.
 * - `released`: the lease was released with this fencing token.
 * - `revoked`: the lease was forcibly ended, typically by an operator.
 * - `transferred`: the holder transferred the lease to a waiter.
 * - `superseded`: the name now has a newer fencing token, and the original reason is no longer recorded.
 * - `deleted`: the worker's pool was deleted.
 * - `unknown`: the cluster has no record of this fencing token for the name.
 *
 * Detected only by the client:
 * - `suspended`: the lease ran out while the process or machine was suspended.
 * - `unreachable`: the client tried to renew, but no renewal succeeded in time.
 */
export type LossReason =
  | 'expired'
  | 'released'
  | 'revoked'
  | 'transferred'
  | 'superseded'
  | 'deleted'
  | 'unknown'
  | 'suspended'
  | 'unreachable'

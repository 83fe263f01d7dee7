/**
 * The takes of a `cancel`, their encoding in a request, and their results.
 *
 *   [...(requestId, ageMs, ttlMs, n, the n fields of the take)]
 *
 * In place of `ttlMs`, `true` stands for `defaultTtl`, and null for neither.
 */
import { ArrayReader } from '../codec/array-reader.js'
import { oneOf, optional, type ReplyOf, reply, value } from '../codec/reply.js'
import type { ErrorCode } from '../errors.js'
import { LIMITS } from '../limits.js'
import { internal, natural } from '../operations/fields.js'
import { invalidArgument } from '../protocol-error.js'
import { checkReservable, RESERVATION_TTL_MS, readTake, TAKE, type TakeRequest, takeFields } from './take.js'

/** A take whose caller has given up, as it was first sent. */
export interface CanceledTake {
  readonly take: TakeRequest
  /** In a session, the ID of the take's request. Over HTTP, the member sets the take's `idempotencyKey` instead. */
  readonly requestId?: number
  /** See CANCELED_AGE_MS. */
  readonly ageMs: number
  readonly ttlMs?: number | undefined
  readonly defaultTtl?: boolean | undefined
}

export const CANCELED_AGE_MS = natural(
  "The time since the take's first attempt, or since its last poll that got STILL_WAITING",
)

/**
 * - `refunded`: the take was charged, and this or an earlier cancel has refunded it.
 * - `notCharged`: no allowance is charged for it.
 * - `unknown`: the cluster no longer remembers takes of its age, or one of its keys was mapped since. It may stay charged.
 * - `failed`: it cannot be canceled, and a retry would not help. Only this outcome has `code` and `detail`.
 */
export const CANCEL_RESULT = reply({
  outcome: oneOf(
    ['refunded', 'notCharged', 'unknown', 'failed'],
    '`refunded`: this or an earlier cancel has refunded the take. `notCharged`: no allowance is charged ' +
      'for it. The tokens of a quota with only rates are not returned. `unknown`: the take may stay charged. ' +
      'It is too old, or it had several keys, and one with usage has since been mapped to another quota. ' +
      '`failed`: the cancel failed permanently',
  ),
  code: optional(
    value<ErrorCode>({
      type: 'string',
      description:
        'Why it failed: FORBIDDEN without the permission `quota:take`, or STALE if the take was settled within ' +
        'its TTL. A take without any `key` gets the error that it would get as a take',
    }),
  ),
  detail: optional(value<string>({ type: 'string', description: 'The message for that code' })),
})
export type CancelResult = ReplyOf<typeof CANCEL_RESULT>

export const CANCELED_TAKES = internal<readonly CanceledTake[]>({
  write: (takes) =>
    takes.flatMap(({ take, requestId, ageMs, ttlMs, defaultTtl }) => {
      const fields = takeFields(take)
      return [requestId, ageMs, ttlMs ?? (defaultTtl || null), fields.length, ...fields]
    }),
  read(reader) {
    const takes: CanceledTake[] = []
    while (reader.left > 0) {
      const [requestId, ageMs, ttl] = [reader.natural('requestId'), reader.natural('ageMs'), reader.next()]
      const take = readTake(new ArrayReader(reader.take(reader.natural('length'))))
      if (ttl === null) takes.push({ take, requestId, ageMs })
      else if (ttl === true) takes.push({ take, requestId, ageMs, defaultTtl: true })
      else takes.push({ take, requestId, ageMs, ttlMs: RESERVATION_TTL_MS.check(ttl, 'ttlMs') })
    }
    return takes
  },
})

/** Throws ProtocolError INVALID_ARGUMENT unless the takes fit one request, and each could have been sent. */
export function checkCanceledTakes(takes: readonly CanceledTake[]): void {
  const count = takes.reduce((sum, { take }) => sum + take.items.length, 0)
  if (count < 1 || count > LIMITS.cancelTakesMax)
    throw invalidArgument(`takes must have 1 to ${LIMITS.cancelTakesMax} items in all, not ${count}`)
  for (const { take, ttlMs } of takes) {
    if (take.mode > TAKE.upTo) throw invalidArgument('a peek or a check takes nothing, so it cannot be canceled')
    if (take.mode === TAKE.upTo && take.items.length > 1) throw invalidArgument('upTo needs a take with one item')
    if (ttlMs !== undefined) checkReservable(take)
  }
}

/** The error details that a replica sends to clients. */
import { ERRORS, type ErrorCode } from '@leasehold/protocol'

/** For a queued acquire at shutdown. It was executed, in that it has a place in the queue. */
export const QUEUE_KEPT =
  'this member is shutting down; the queued request keeps its place for a while: repeat it with the same request token'

export const MISSED =
  'this member lost track of the queued request; repeat it with the same request token or Idempotency-Key to keep its place'

export const STUCK = "this member's disk is not responding; nothing was executed"

export const textOf = (code: ErrorCode) => `${ERRORS[code].title}. ${ERRORS[code].help}`

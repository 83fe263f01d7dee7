/** Derives a take's idempotency key from the ID that the gateway has given to a request. Pure. */
import { describe, invalidArgument } from '@leasehold/protocol'
import { GATEWAY_LIMITS as L } from './limits.js'
import { headerValue } from './request-key.js'

/** Excludes the comma of a repeated header, and the `$`, `%` or `{` of a variable that the gateway did not expand. */
const REQUEST_ID = new RegExp(`^[\\w.:=+/-]{${L.requestIdLengthMin},${L.requestIdLengthMax}}$`)

/**
 * Throws ProtocolError INVALID_ARGUMENT, also if the header is missing: a gateway that does not set it might forward the
 * user's, and that must show at its first request.
 *
 * The result never has a `!`, which the idempotency key of every HTTP caller has. A session's take has a `requestId`.
 */
export function idempotencyKeyOf(header: string, rawHeaders: readonly string[]): string {
  const id = headerValue(rawHeaders, header)
  if (REQUEST_ID.test(id)) return `check ${id}`
  const format = `${L.requestIdLengthMin} to ${L.requestIdLengthMax} letters, digits or _.:=+/-`
  throw invalidArgument(
    `${header} must have one value of ${format}, not ${describe(id)}: have the gateway overwrite it with its own request ID`,
  )
}

/** The version that a change is made for, by the headers of HTTP: so that nobody undoes what somebody else has changed since. */
import { LIMITS, ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { Type } from '../schemas/builder.js'
import { IdempotentHeaders } from '../schemas/common.js'

export const ConditionalHeaders = Type.Object({
  ...IdempotentHeaders.properties,
  'if-match': Type.Optional(Type.String({ description: 'The ETag of what the change is made for' })),
  'if-none-match': Type.Optional(Type.String({ description: '* makes it only where there is none' })),
})

/** What a version is called in the headers. */
export const etagOf = (version: number): string => `"${version}"`

/** For a command. Throws ProtocolError INVALID_ARGUMENT: a condition that is not understood must not be passed over. */
export function parsePrecondition({ headers }: FastifyRequest): { ifVersion?: number } {
  const { 'if-match': match, 'if-none-match': none } = headers
  if (none !== undefined) {
    if (none.trim() === '*' && match === undefined) return { ifVersion: 0 }
    throw new ProtocolError('INVALID_ARGUMENT', 'If-None-Match: only * is known, and not together with If-Match')
  }
  if (match === undefined) return {}
  const version = Number(/^"(\d{1,16})"$/.exec(match.trim())?.[1])
  if (version >= 1 && version <= LIMITS.tokenMax) return { ifVersion: version }
  throw new ProtocolError('INVALID_ARGUMENT', 'If-Match: must be an ETag that was given out here, such as "7"')
}

/** Optimistic concurrency control for quotas and pools, through ETag, If-Match and If-None-Match. */
import { LIMITS, ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { Type } from '../schemas/builder.js'
import { IdempotentHeaders } from '../schemas/common.js'

export const ConditionalHeaders = Type.Object({
  ...IdempotentHeaders.properties,
  'if-match': Type.Optional(
    Type.String({ description: 'Apply the change only if this is still the ETag, such as "7"' }),
  ),
  'if-none-match': Type.Optional(Type.String({ description: '`*`: apply the change only if the name is not in use' })),
})

export const etagOf = (version: number): string => `"${version}"`

/** Returns the command's `ifVersion` field. An unsupported condition throws INVALID_ARGUMENT: it is never ignored. */
export function parsePrecondition({ headers }: FastifyRequest): { ifVersion?: number } {
  const { 'if-match': match, 'if-none-match': none } = headers
  if (none !== undefined) {
    if (none.trim() === '*' && match === undefined) return { ifVersion: 0 }
    throw new ProtocolError('INVALID_ARGUMENT', 'If-None-Match: only * is supported, and not together with If-Match')
  }
  if (match === undefined) return {}
  const version = Number(/^"(\d{1,16})"$/.exec(match.trim())?.[1])
  if (version >= 1 && version <= LIMITS.tokenMax) return { ifVersion: version }
  throw new ProtocolError('INVALID_ARGUMENT', 'If-Match: must be an ETag from an earlier response, such as "7"')
}

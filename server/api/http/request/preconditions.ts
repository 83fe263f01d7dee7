/** Conditional requests: optimistic concurrency control for quotas, pools and roles, and revalidation of pool maps. */
import { LIMITS, ProtocolError } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import * as Type from 'typebox'
import { hashKey as sha256Hex } from '../../access/index.js'
import { Headers, IdempotentHeaders } from '../schemas/common.js'

const CONDITIONS = {
  'if-match': Type.Optional(
    Type.String({ description: 'Apply the change only if this is still the ETag, such as "7"' }),
  ),
  'if-none-match': Type.Optional(Type.String({ description: '`*`: apply the change only if the name is not in use' })),
}

export const ConditionalHeaders = Type.Object({ ...IdempotentHeaders.properties, ...CONDITIONS })
/** Changes of roles have no idempotency key. */
export const RoleHeaders = Type.Object(CONDITIONS)

export const RevalidationHeaders = Type.Object({
  ...Headers.properties,
  'if-none-match': Type.Optional(Type.String({ description: 'Respond with 304 if this is still the ETag' })),
})

/** An ETag that depends only on `content`, so that it is the same on every member. */
export const weakEtagOf = (content: object): string => `W/"${sha256Hex(JSON.stringify(content)).slice(0, 32)}"`

/** Whether If-None-Match lists the ETag, by weak comparison (RFC 9110). */
export function isNotModified({ headers }: FastifyRequest, etag: string): boolean {
  const opaque = (tag: string): string => tag.trim().replace(/^W\//, '')
  const tags = headers['if-none-match']?.split(',').map(opaque) ?? []
  return tags.includes('*') || tags.includes(opaque(etag))
}

export const sendNotModified = (reply: FastifyReply): FastifyReply => reply.code(304).send()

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

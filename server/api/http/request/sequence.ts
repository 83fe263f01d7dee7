/** Checks where and when `Leasehold-Sequence` may be used, and announces the format that allows it. */
import { OP, ProtocolError, SEQUENCE_FORMAT } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { upgradePendingDetail } from '../../../replica/index.js'
import type { Context } from '../context.js'
import { readState } from '../dispatch/read.js'

/** Adds `Leasehold-Format` to the response of a lease route. */
export function announceFormat({ replica }: Context, { raw }: FastifyRequest, reply: FastifyReply): void {
  if (raw.url!.startsWith('/v1/leases')) reply.header('leasehold-format', replica.state.format)
}

/** Throws ProtocolError INVALID_ARGUMENT. To ignore the header would let a retry execute twice. */
export function checkSequenceRoute({ headers, span }: FastifyRequest): void {
  if (headers['leasehold-sequence'] === undefined || span.op === OP.acquire || span.op === OP.cancelWait) return
  throw new ProtocolError(
    'INVALID_ARGUMENT',
    'Leasehold-Sequence: only an acquire and its cancel accept this header; use an Idempotency-Key for other writes',
  )
}

/**
 * Throws UPGRADE_PENDING while an older member, which ignores the header, could receive a retry. This member may only
 * lag behind the one that announced the format, so it catches up first: the error proves that no attempt was executed.
 */
export function requireSequenceFormat(context: Context, request: FastifyRequest): Promise<void> {
  return readState(context, request, () => {
    const { state } = context.replica
    if (state.format >= SEQUENCE_FORMAT) return
    const header = 'Leasehold-Sequence'
    throw new ProtocolError('UPGRADE_PENDING', `${header}: ${upgradePendingDetail(state, SEQUENCE_FORMAT)}`, { header })
  })
}

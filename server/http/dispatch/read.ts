/** Reads of the state over HTTP: let in by the front door like everything else, then served from behind the read barrier. */
import { type Op, ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { Context } from '../context.js'
import { demandRoute } from '../request/authenticate.js'

/** Throws ProtocolError OVERLOADED, SHUTTING_DOWN where a read is not let in. */
export function admit({ intake, limits }: Context, { span }: FastifyRequest, detail: string): void {
  const refusal = intake.judge(span.op as Op, 0, limits.deadlineMs)
  if (refusal === null) return
  if (typeof span.op === 'number')
    intake.journal.refused(span.op, span.terms.attempt, refusal === 'OVERLOADED' ? 'bound' : 'stopping', span)
  throw new ProtocolError(refusal, detail)
}

/** Throws ProtocolError OVERLOADED, SHUTTING_DOWN, NO_QUORUM, and what `read` throws. */
export async function readState<T>(
  context: Context,
  request: FastifyRequest,
  read: () => T | Promise<T>,
  options: { barrier: boolean } = { barrier: true },
): Promise<T> {
  const { intake, replica, clock } = context
  const { span } = request
  span.readMs = clock.monotonicMs()
  admit(context, request, 'nothing was read; come back')
  intake.inFlight++
  try {
    if (options.barrier) await replica.readBarrier()
    // Rights are judged once more, by the state that is read.
    demandRoute(request)
    return await read()
  } finally {
    intake.inFlight--
    span.answeredMs = clock.monotonicMs()
  }
}

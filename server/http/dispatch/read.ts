/** Reads of the state over HTTP: let in by the front door like everything else, then served from behind the read barrier. */
import { type Op, ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { Context } from '../context.js'
import { authorizeRoute } from '../request/authenticate.js'

/** Throws ProtocolError OVERLOADED, SHUTTING_DOWN where a read is not let in. */
export function admitRead({ intake, limits }: Context, { span }: FastifyRequest, detail: string): void {
  const rejection = intake.check(span.op as Op, 0, limits.deadlineMs)
  if (rejection === null) return
  if (typeof span.op === 'number')
    intake.requestLog.countRejected(
      span.op,
      span.loadShedding.attempt,
      rejection === 'OVERLOADED' ? 'bound' : 'stopping',
      span,
    )
  throw new ProtocolError(rejection, detail)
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
  admitRead(context, request, 'nothing was read; come back')
  intake.inFlight++
  try {
    if (options.barrier) await replica.readBarrier()
    // Rights are judged once more, by the state that is read.
    authorizeRoute(request)
    return await read()
  } finally {
    intake.inFlight--
    span.answeredMs = clock.monotonicMs()
  }
}

/** Serves HTTP reads: admission control first, then the read barrier, then the applied state. */
import { OP, type Op, ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { Context } from '../context.js'
import { authorizeRoute } from '../request/authenticate.js'
import { checkClusterId } from '../request/cluster-id.js'

/** Throws ProtocolError OVERLOADED or SHUTTING_DOWN if the read is not admitted. */
export function admitRead({ intake, limits }: Context, { span }: FastifyRequest, detail: string): void {
  const rejection = intake.check(span.op as Op, 0, limits.deadlineMs)
  if (rejection === null) return
  const cause = rejection === 'OVERLOADED' ? 'bound' : 'stopping'
  if (typeof span.op === 'number') intake.requestLog.countRejected(span.op, span.loadShedding.attempt, cause, span)
  throw new ProtocolError(rejection, detail)
}

/** Runs `read` after the barrier. Throws OVERLOADED, SHUTTING_DOWN, NO_QUORUM, auth errors, or what `read` throws. */
export async function readState<T>(
  context: Context,
  request: FastifyRequest,
  read: () => T | Promise<T>,
  options: { barrier: boolean } = { barrier: true },
): Promise<T> {
  const { intake, replica, clock } = context
  const { span } = request
  span.readMs = clock.monotonicMs()
  checkClusterId(context, request)
  admitRead(context, request, 'the read was not admitted; retry later')
  intake.inFlight++
  try {
    if (options.barrier) await replica.readBarrier()
    // Reads that share a barrier would otherwise all build their pages before the first is sent.
    if (span.op !== OP.get) await new Promise<void>((resolve) => clock.soon(resolve))
    // Authorize again, against the state that is about to be read.
    authorizeRoute(request)
    return await read()
  } finally {
    intake.inFlight--
    span.answeredMs = clock.monotonicMs()
  }
}

/** The route that changes the plans and anchors of many keys, with the same commands as the routes for one key. */
import {
  type ClientCommand,
  checkCommand,
  checkName,
  errorOfWire,
  FAILURE,
  invalidArgument,
  OK,
  OP,
  OPERATIONS,
  ProtocolError,
} from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { dispatchBatch } from '../dispatch/batch.js'
import { sendFailure } from '../dispatch/mutation.js'
import { checkClusterId } from '../request/cluster-id.js'
import { sendOk } from '../request/content-negotiation.js'
import { problem } from '../request/problem.js'
import { AssignmentChangesBody, AssignmentsChanged } from '../schemas/assignments.js'
import type { Body } from '../schemas/bodies.js'
import { Headers, NameParams, NoQuery, responses } from '../schemas/common.js'
import { QUOTA_WRITE_ERRORS } from './quotas.js'

export function assignmentsRoute(app: App, context: Context): void {
  app.post(
    '/v1/quotas/:name/assignments',
    {
      config: { op: OP.keyPlanSet },
      schema: {
        operationId: 'changeKeyAssignments',
        summary: 'Set or remove the plans and anchors of many rate-limit keys',
        description:
          'The changes are not atomic, so check `failures` in a 200 response. If every change fails with the ' +
          'same code, the response is the first error instead. The request is safe to repeat.',
        params: NameParams,
        querystring: NoQuery,
        headers: Headers,
        body: AssignmentChangesBody,
        response: responses({ 200: AssignmentsChanged }, [...QUOTA_WRITE_ERRORS, 'QUOTA_NOT_FOUND', 'QUOTA_CONFLICT']),
      },
    },
    async (request, reply) => {
      checkClusterId(context, request)
      const commands = toCommands(checkName(request.params.name, 'name'), request.body, request.span.principal)
      const replies = await dispatchBatch(context, request, commands)
      if (replies === null) return reply.hijack()
      const first = replies[0]!
      // The status lets clients and proxies try another member.
      if (first.code !== OK && replies.every(({ code }) => code === first.code))
        return sendFailure(request, reply, { ...first, waited: false })
      const failures = replies.flatMap(({ code, fields }, index) => {
        if (code === OK) return []
        const { detail, retryAfterMs, facts } = FAILURE.decode(fields)
        return [{ index, problem: problem(errorOfWire(code), detail, { ...facts }, retryAfterMs) }]
      })
      return sendOk(request, reply, { failures })
    },
  )
}

/** Throws ProtocolError, which names the invalid change. */
function toCommands(name: string, { changes }: Body<'AssignmentChangesBody'>, principal: string): ClientCommand[] {
  const seen = { plan: new Set<string>(), anchor: new Set<string>() }
  return changes.map(({ key, plan, anchor }, index) => {
    try {
      if ((plan === undefined) === (anchor === undefined))
        throw invalidArgument('must have either a plan or an anchor; to set both, send two changes')
      const field = plan === undefined ? 'anchor' : 'plan'
      // Otherwise, retrying the failures could undo a later change.
      if (seen[field].has(key)) throw invalidArgument(`an earlier change sets the ${field} of the same key; remove one`)
      seen[field].add(key)
      return field === 'plan'
        ? checkCommand(OPERATIONS.keyPlanSet, { name, key, plan }, principal, null)
        : checkCommand(OPERATIONS.keyAnchorSet, { name, key, anchor }, principal, null)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      const field = ['changes', String(index), ...(error.facts?.field ?? [])]
      throw new ProtocolError(error.code, `changes.${index}: ${error.message}`, { ...error.facts, field })
    }
  })
}

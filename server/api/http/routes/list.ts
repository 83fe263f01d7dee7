/** The paginated route that lists pools by name. */

import { checkName, checkPrefix, LIMITS, type Op, type ListQuery as Query } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import * as Type from 'typebox'
import type { AppliedState } from '../../../replica/index.js'
import type { AuthContext } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { readState } from '../dispatch/read.js'
import { sendBody } from '../request/content-negotiation.js'
import type { Body, Checked, RowNames, SchemaOf } from '../schemas/bodies.js'
import { ListQuery, Next, responses } from '../schemas/common.js'

interface Collection<Name extends keyof RowNames, Row, Sent> {
  /** Both the last segment of the path and the response field that holds the rows. */
  readonly name: Name
  readonly op: Op
  readonly rowSchema: SchemaOf<RowNames[Name]>
  /** Reads one page of the rows that `auth` may see. */
  readonly list: (state: AppliedState, auth: AuthContext, query: Query) => { rows: readonly Row[]; next: string | null }
  readonly toBody: (row: Row, request: FastifyRequest) => Checked<Sent, SchemaOf<RowNames[Name]>>
}

export function listRoute<Name extends keyof RowNames, Row, Sent extends Body<RowNames[Name]>>(
  app: App,
  context: Context,
  { name, op, rowSchema, list, toBody }: Collection<Name, Row, Sent>,
) {
  app.get(
    `/v1/${name}`,
    {
      config: { op, needs: 'by name' },
      schema: {
        operationId: `list${name[0]!.toUpperCase()}${name.slice(1)}`,
        summary: `List ${name} in name order`,
        querystring: ListQuery,
        response: responses({ 200: Type.Object({ [name]: Type.Array(rowSchema), next: Next }) }, ['NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { prefix, after, limit } = request.query
      const query = {
        prefix: checkPrefix(prefix ?? '', 'prefix'),
        after: after === undefined ? null : checkName(after, 'after'),
        limit: limit ?? LIMITS.pageDefault,
      }
      const page = await readState(context, request, () => list(context.replica.state, request.span.auth, query))
      sendBody(reply, request.span.medium, 200, {
        [name]: page.rows.map((row) => toBody(row, request)),
        next: page.next,
      })
      return reply
    },
  )
}

/** The paginated list route that leases, quotas and pools share. */
import { checkName, checkPrefix, LIMITS, type Op, type ListQuery as Query } from '@leasehold/protocol'
import type { TSchema } from 'typebox'
import type { AuthContext } from '../../intake/index.js'
import type { AppliedState } from '../../replica/index.js'
import type { App, Context } from '../context.js'
import { readState } from '../dispatch/read.js'
import { sendOk } from '../request/content-negotiation.js'
import { Type } from '../schemas/builder.js'
import { ListQuery, Next, responses } from '../schemas/common.js'

interface Collection<Row> {
  /** Both the last segment of the path and the response field that holds the rows. */
  readonly name: string
  readonly op: Op
  readonly rowSchema: TSchema
  /** Reads one page of the rows that `auth` may see. */
  readonly list: (state: AppliedState, auth: AuthContext, query: Query) => { rows: readonly Row[]; next: string | null }
  readonly toBody: (row: Row) => object
}

export function listRoute<Row>(app: App, context: Context, { name, op, rowSchema, list, toBody }: Collection<Row>) {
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
      return sendOk(request, reply, { [name]: page.rows.map(toBody), next: page.next })
    },
  )
}

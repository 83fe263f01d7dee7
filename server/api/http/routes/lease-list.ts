/** The route that lists leases: by name, or as a search with filters and another order. */

import { checkName, checkPrefix, LIMITS, OP, ProtocolError } from '@leasehold/protocol'
import { type AuthContext, listLeases, type SearchQuery } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { leaseBody } from '../dispatch/lease-bodies.js'
import { readState } from '../dispatch/read.js'
import { sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import { responses } from '../schemas/common.js'
import { LeasePage, LeasesQuery } from '../schemas/lease-reads.js'

/** In an order other than by name, a cursor is the order, the last lease's rank in it, and its name. */
const CURSOR = /^([a-z]+):(-?\d{1,16}):(.+)$/

export function leaseListRoute(app: App, context: Context): void {
  app.get(
    '/v1/leases',
    {
      config: { op: OP.list, needs: 'by name' },
      schema: {
        operationId: 'listLeases',
        summary: 'List leases, or search them by holder and waiters',
        description:
          'A search is not a snapshot: a lease that changes meanwhile may be missing, or appear on two pages. ' +
          'Only a null `next` marks the last page. Large searches are queued, and fail with OVERLOADED after 5 s.',
        querystring: LeasesQuery,
        response: responses({ 200: LeasePage }, ['NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const query = parseQuery(request.query)
      const read = query.holder === '' && !query.waiting && query.order === 'name' ? listByName : search
      return sendOk(request, reply, await readState(context, request, () => read(context, request.span.auth, query)))
    },
  )
}

function parseQuery({ prefix, holder, waiting, order = 'name', after, limit }: Body<'LeasesQuery'>): SearchQuery {
  return {
    prefix: checkPrefix(prefix ?? '', 'prefix'),
    holder: checkPrefix(holder ?? '', 'holder'),
    waiting: waiting === 'true',
    order,
    after: after === undefined ? null : parseCursor(after, order),
    limit: limit ?? LIMITS.pageDefault,
  }
}

function parseCursor(cursor: string, order: SearchQuery['order']): SearchQuery['after'] {
  if (order === 'name') return { rank: 0, name: checkName(cursor, 'after') }
  const [, cursorOrder, rank, name] = CURSOR.exec(cursor) ?? []
  if (cursorOrder === order) return { rank: Number(rank), name: checkName(name, 'after') }
  throw new ProtocolError('INVALID_ARGUMENT', `after must be the next of a page with order=${order}`)
}

function listByName({ replica: { state } }: Context, auth: AuthContext, query: SearchQuery): Body<'LeasePage'> {
  const { rows, next } = listLeases(state, auth, { ...query, after: query.after?.name ?? null })
  return { leases: rows.map((row) => leaseBody(state, row)), next }
}

async function search({ intake, replica }: Context, auth: AuthContext, query: SearchQuery): Promise<Body<'LeasePage'>> {
  const { found, next } = await intake.leaseSearches.find(auth, query)
  const { state } = replica
  const leases = found.flatMap(({ name, match }) => {
    const view = state.lease(name, 1)
    if (view === null || (query.waiting && view.waiters === 0)) return []
    return { ...leaseBody(state, view), ...(match !== null && { match }) }
  })
  return { leases, next: next && (query.order === 'name' ? next.name : `${query.order}:${next.rank}:${next.name}`) }
}

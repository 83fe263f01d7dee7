/** Routes that list the keys of a per-key quota: their usage, and their assigned plans and anchors. */
import {
  checkName,
  checkQuotaKey,
  invalidArgument,
  invalidValue,
  type KeptSettings,
  type KeyUsage,
  LIMITS,
  OP,
  parseInstant,
  type UsageQuery,
  withBillable,
} from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { readState } from '../dispatch/read.js'
import { sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import { NameParams, responses } from '../schemas/common.js'
import { Assignments, AssignmentsQuery, KeyUsagePage, KeyUsageQuery } from '../schemas/quota-reports.js'

export function usageRoutes(app: App, context: Context): void {
  app.get(
    '/v1/quotas/:name/keys',
    {
      config: { op: OP.quotaUsage },
      schema: {
        operationId: 'listKeyUsage',
        summary: "List each key's usage in its current or ended calendar windows",
        description:
          'This is the usage report, from which you bill. It has a row for each key and window. All pages show ' +
          'the same windows. If a window since endedSince is no longer kept, the response is 410 USAGE_DROPPED. ' +
          'Its completeSince is the earliest time that succeeds.',
        params: NameParams,
        querystring: KeyUsageQuery,
        response: responses({ 200: KeyUsagePage }, [
          'QUOTA_NOT_FOUND',
          'USAGE_DROPPED',
          'CURSOR_COMPACTED',
          'NO_QUORUM',
          'TOO_LARGE',
        ]),
      },
    },
    async (request, reply) => {
      const query = usageQuery(request.params.name, request.query)
      const { usage, next } = await readState(context, request, () => context.intake.quotas.usage(query))
      return sendOk(request, reply, { usage: usage.map(usageBody), next })
    },
  )
  app.get(
    '/v1/quotas/:name/assignments',
    {
      config: { op: OP.keyAssignments },
      schema: {
        operationId: 'listKeyAssignments',
        summary: 'List the keys that have an assigned plan or an anchor',
        params: NameParams,
        querystring: AssignmentsQuery,
        response: responses({ 200: Assignments }, ['QUOTA_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { after, limit = LIMITS.pageDefault, keyBytes } = request.query
      const name = checkName(request.params.name, 'name')
      const query = { name, after: after === undefined ? null : checkQuotaKey(after, 'after'), limit }
      const { kept, ...page } = await readState(context, request, () => ({
        ...context.intake.quotas.assignments(query),
        kept: context.replica.state.keptSettings(name),
        ...(keyBytes !== undefined && context.replica.assignmentRoom(keyBytes)),
      }))
      const assignments = page.assignments.map(({ key, plan, anchor, pendingPlan }) => ({
        key,
        plan,
        anchor,
        ...(pendingPlan && { pendingPlan }),
      }))
      return sendOk(request, reply, { ...page, assignments, ...(kept && { keptSettings: keptSettingsBody(kept) }) })
    },
  )
}

/** Throws ProtocolError INVALID_ARGUMENT. */
function usageQuery(name: string, given: Body<'KeyUsageQuery'>): UsageQuery {
  const { window, endedSince, per = null, key, after = null, limit = LIMITS.pageDefault } = given
  if (key !== undefined && after !== null)
    throw invalidArgument('after cannot be combined with key, which has one page')
  const only = key !== undefined && { key: checkQuotaKey(key) }
  const query = { name: checkName(name, 'name'), window: window ?? 'current', per, after, limit, ...only }
  if (endedSince === undefined) return query
  if (window !== undefined) throw invalidArgument('window and endedSince cannot be combined')
  // A date alone would be ambiguous: in UTC, January ends before February 1 if the quota's time zone is to the east.
  const endedSinceMs = parseInstant(endedSince)
  if (endedSinceMs === null)
    throw invalidValue('endedSince', 'a time with a zone, such as 2031-02-01T00:00:00Z (write + as %2B)', endedSince)
  return { ...query, endedSinceMs }
}

function keptSettingsBody({ timeZone, plans }: KeptSettings) {
  return { ...(timeZone !== undefined && { timeZone }), ...(Object.keys(plans).length > 0 && { plans }) }
}

export function usageBody({ key, per, startMs, endMs, plans, ...amounts }: KeyUsage): Body<'KeyUsage'> {
  const window = { key, per, start: new Date(startMs).toISOString(), end: new Date(endMs).toISOString() }
  return Object.assign(window, withBillable(amounts), { plans: plans.map(withBillable) })
}

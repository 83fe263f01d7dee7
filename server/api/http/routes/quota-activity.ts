/** Routes that show who is being throttled: a quota's recent and waiting takes, and the keys that they are for. */
import { checkName, checkQuotaKey, OP, ProtocolError, planOf, rateName } from '@leasehold/protocol'
import { assignedPlan, NO_TAKES } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import type { ClusterQuotaActivity } from '../dispatch/quota-activity.js'
import { readState } from '../dispatch/read.js'
import { sendOk } from '../request/content-negotiation.js'
import { NameParams, NoQuery, responses } from '../schemas/common.js'
import { QuotaActivity, TOP_DEFAULT, Top, TopQuery } from '../schemas/quota.js'

export function quotaActivityRoutes(app: App, context: Context, activity: ClusterQuotaActivity): void {
  app.get(
    '/v1/quotas/:name/activity',
    {
      config: { op: OP.quotaGet },
      schema: {
        operationId: 'getQuotaActivity',
        summary: "Get a quota's admitted and denied takes over the last 5 minutes, and its waiting takes",
        params: NameParams,
        querystring: NoQuery,
        response: responses({ 200: QuotaActivity }, ['QUOTA_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      await readState(context, request, () => {
        if (context.replica.state.quota(name) === null)
          throw new ProtocolError('QUOTA_NOT_FOUND', `there is no quota ${name}`)
      })
      return sendOk(request, reply, await activity.series(name))
    },
  )
  app.get(
    '/v1/quotas/:name/top',
    {
      config: { op: OP.quotaTop },
      schema: {
        operationId: 'listTopKeys',
        summary: 'List the busiest or most limited keys of a per-key quota',
        params: NameParams,
        querystring: TopQuery,
        response: responses({ 200: Top }, ['QUOTA_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const { limit = TOP_DEFAULT, order = 'requested' } = request.query
      const only = request.query.key === undefined ? null : checkQuotaKey(request.query.key)
      const listsBusiest = order === 'requested' && only === null
      // A denied key may be anywhere among the busy ones.
      const query = { name, limit: listsBusiest ? limit : Number.MAX_SAFE_INTEGER }
      const top = await readState(context, request, () => context.intake.quotas.top(query))
      const { denials, deniedPlans, shortages, waits, ...totals } = await activity.keys(name, only)
      const rates = new Map(top.keys.map((row) => [row.key, row]))
      // A key that the sketch lacks requests no more than the error.
      const errorPerS = top.keys[0]?.errorPerS ?? 0
      const { state } = context.replica
      const spec = state.quotaSpec(name)
      const deniedPlanOf = (key: string) => {
        const plan = deniedPlans.get(key)
        // The plan may have been removed since, and no plan limits a key that is mapped to another quota.
        const applies = plan && spec && planOf(spec, plan) && !spec.keys.some(([mapped]) => mapped === key)
        return applies ? { deniedPlan: plan } : {}
      }
      const deniedByOf = (key: string, plan: string | null | undefined) => {
        const shortage = shortages.get(key)
        if (shortage === undefined || spec === undefined || spec.keys.some(([mapped]) => mapped === key)) return {}
        // A denial does not name a key's only rate.
        const { bandwidths } = (plan && planOf(spec, plan)) || spec
        const only = bandwidths.length === 1 ? [rateName(bandwidths[0]!.perMs)] : []
        const limits = shortage.limits.length > 0 ? [...shortage.limits] : only
        return limits.length === 0 ? {} : { deniedBy: { limits, cost: shortage.cost } }
      }
      const throttled = new Map([...rates].filter(([, row]) => row.throttled))
      const lists = { requested: rates, denied: denials, waiting: waits, throttled }
      const listed = only === null ? [...lists[order].keys()] : [only]
      const keys = listed.slice(0, limit).map((key) => {
        const { denied, shadowDenied } = denials.get(key) ?? NO_TAKES
        const waiting = waits.get(key)
        const [plan, blockedMs] = [assignedPlan(context.replica, name, key), state.blockedMs(name, key)]
        const row = rates.get(key) ?? { key, ratePerS: errorPerS, errorPerS }
        const plans = { ...(plan !== null && { plan }), ...deniedPlanOf(key) }
        return {
          ...row,
          denied,
          shadowDenied,
          ...plans,
          ...deniedByOf(key, plan ?? deniedPlans.get(key)),
          ...(blockedMs > 0 && { blockedMs }),
          ...(waiting && { waiting }),
        }
      })
      return sendOk(request, reply, {
        keys,
        totalPerS: top.totalPerS,
        ...(top.total && { total: top.total }),
        ...totals,
      })
    },
  )
}

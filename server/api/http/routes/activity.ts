/**
 * The cluster's recent request rates and current problems. The serving member collects them from the others on demand,
 * at most once per step however many callers poll. It needs no quorum: a member that does not answer is left out.
 */
import { externalStoreOf, LIMITS, memberOf } from '@leasehold/protocol'
import type { GaugeName } from '../../../ports/index.js'
import { ACTIVITY, type ActivityQuery, type ActivityReport, type ActivitySeries, toSeries } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { etcdProblems } from '../observability/etcd-problems.js'
import { linkProblems } from '../observability/peer-links.js'
import { failoverFlagProblems, postgresProblems } from '../observability/postgres-problems.js'
import type { Problem } from '../observability/problem-text.js'
import {
  clusterProblems,
  frozenPoolProblems,
  memberProblems,
  mergeProblems,
  nameProblems,
} from '../observability/problems.js'
import { sendOk } from '../request/content-negotiation.js'
import { Activity } from '../schemas/activity.js'
import { NoQuery, responses } from '../schemas/common.js'
import { lastBackup } from './backup.js'
import { checkReadiness } from './health.js'

/** Both times are on the wall clock of the member that asks. */
export interface ActivityWindow {
  readonly endMs: number
  readonly nowMs: number
  /** Also asks for counts of takes. */
  readonly quotas?: ActivityQuery
}

export interface MemberActivity {
  readonly member: string
  readonly displayName: string | null
  /** Present only on PostgreSQL. */
  readonly losslessFailover?: boolean
  readonly series: ActivitySeries
  readonly problems: readonly Problem[]
  readonly quotas?: ActivityReport
}

/** Resolves to the answers of the other members that responded in time. */
export type AskPeers = (window: ActivityWindow) => Promise<readonly MemberActivity[]>

declare module 'fastify' {
  interface FastifyInstance {
    /** This member's answer to another member's `AskPeers`. */
    activity(window: ActivityWindow): MemberActivity
  }
}

export function activityRoute(app: App, context: Context, askPeers: AskPeers = async () => []): void {
  app.decorate('activity', (window: ActivityWindow) => memberActivity(context, window))
  let cached: { readonly endMs: number; readonly result: ReturnType<typeof collect> } | null = null
  app.get(
    '/v1/cluster/activity',
    {
      config: { op: 'cluster', needs: 'cluster:read' },
      schema: {
        operationId: 'getClusterActivity',
        summary: "Get the cluster's request rates over the last 5 minutes, and its current problems",
        description: 'It needs no quorum, and covers the members that respond.',
        querystring: NoQuery,
        response: responses({ 200: Activity }),
      },
    },
    async (request, reply) => {
      const nowMs = context.clock.wallMs()
      // Half a step of delay: the last step is then complete on every member, whatever its clock's offset.
      const endMs = Math.floor(nowMs / ACTIVITY.stepMs - 0.5) * ACTIVITY.stepMs
      if (cached?.endMs !== endMs) cached = { endMs, result: collect(context, askPeers, { endMs, nowMs }) }
      const { frozenPools, ...body } = await cached.result
      const visible = frozenPools.filter((name) => request.span.auth.may('pool:read', name))
      const problems = [...body.problems, ...frozenPoolProblems(visible)]
      problems.sort((a, b) => Number(b.severity === 'critical') - Number(a.severity === 'critical'))
      return sendOk(request, reply, { ...body, problems })
    },
  )
}

async function collect(context: Context, askPeers: AskPeers, window: ActivityWindow) {
  const own = memberActivity(context, window)
  const all = [own, ...(await askPeers(window))].sort((a, b) => (a.member < b.member ? -1 : 1))
  const total = (rates: readonly number[]) => Math.round(100 * rates.reduce((sum, rate) => sum + rate)) / 100
  const backup = lastBackup(context)
  const backupAgeMs = backup === null || backup.takenAtMs === null ? null : backup.ageMs
  const { status, state } = context.replica
  const { pools } = state.listPools({ prefix: '', after: null, limit: LIMITS.poolsMax })
  return {
    member: own.member,
    members: all.map(({ member }) => member),
    ...missingFrom(context, all),
    stepMs: ACTIVITY.stepMs,
    endAt: new Date(window.endMs).toISOString(),
    series: toSeries((kind) => own.series[kind].map((_, at) => total(all.map(({ series }) => series[kind][at]!)))),
    problems: [
      ...mergeProblems(all.flatMap(({ problems }) => problems)),
      ...linkProblems(status, externalStoreOf(status) === null ? state.configuration : null),
      ...clusterProblems(gaugesOf(context), backupAgeMs),
      ...nameProblems(all),
      ...failoverFlagProblems(all),
    ],
    frozenPools: pools.filter(({ frozen }) => frozen).map(({ name }) => name),
  }
}

/** Names the members that sent none of the reports, if there are any. */
export function missingFrom(
  { replica }: Context,
  reports: readonly { readonly member: string }[],
): { readonly missingMembers?: string[] } {
  const missing = new Set<string>(Object.keys(replica.state.configuration?.addresses ?? {}).map(memberOf))
  for (const { member } of reports) missing.delete(member)
  return missing.size > 0 ? { missingMembers: [...missing].sort() } : {}
}

function memberActivity(context: Context, window: ActivityWindow): MemberActivity {
  const { endMs, nowMs } = window
  const { activity } = context.intake.requestLog
  const { memberId: member, postgres, wait } = context.replica.status
  const wallMs = context.clock.wallMs()
  const skewMs = Math.round((wallMs - nowMs) / ACTIVITY.stepMs) * ACTIVITY.stepMs
  activity.flush(wallMs)
  const unready = checkReadiness(context, true)
  const gauge = gaugesOf(context)
  const reason = (name: GaugeName): string | undefined => context.metrics?.gaugeReason(name)
  const problems = [
    // On PostgreSQL, the store's own problem gives the same cause, with a more specific code.
    ...memberProblems(member, unready?.facts.postgresProblem === undefined ? unready : null, gauge, wallMs, reason),
    // The reason for not being ready may already include etcd's problem.
    ...etcdProblems(member, gauge, reason, wallMs).filter(
      ({ code }) => code !== 'ETCD_DOWN' || unready?.facts.etcdProblem === undefined,
    ),
    ...postgresProblems(member, gauge, reason, wait),
  ]
  const series = activity.series(endMs + skewMs)
  const quotas = window.quotas && reportQuotas(context, window, window.quotas)
  const flag = postgres && { losslessFailover: postgres.losslessFailover }
  return { member, displayName: context.displayName, ...flag, series, problems, ...(quotas && { quotas }) }
}

/** This member's own counts of takes. */
export function reportQuotas({ intake, clock }: Context, window: ActivityWindow, query: ActivityQuery): ActivityReport {
  const nowMs = clock.monotonicMs()
  return intake.quotas.activity.report(query, nowMs - (window.nowMs - window.endMs), nowMs)
}

const gaugesOf =
  ({ metrics }: Context) =>
  (name: GaugeName): number =>
    metrics?.gaugeValue(name) ?? 0

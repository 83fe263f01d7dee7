/** Routes of outcome records: listing, reading and deleting jobs, and the two that only partition workers use. */

import { checkName, checkPrefix, LIMITS, OP, OPERATIONS } from '@leasehold/protocol'
import { jobBody, jobSummaryBody, listJobs, noJobDetail, statusDateMs } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { execute } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { sendProblem } from '../observability/request-span.js'
import { sendOk } from '../request/content-negotiation.js'
import { BODY_ERRORS, Headers, NameParams, NoQuery, responses } from '../schemas/common.js'
import { Backoff, BackoffQuery, HangBody, HangReported, Job, JobDeleted, JobPage, JobsQuery } from '../schemas/jobs.js'

const WRITE_ERRORS = [...BODY_ERRORS, 'NO_QUORUM', 'OUTCOME_UNKNOWN', 'UPGRADE_PENDING'] as const

export function jobRoutes(app: App, context: Context): void {
  app.get(
    '/v1/jobs',
    {
      config: { op: OP.list, needs: 'by name' },
      schema: {
        operationId: 'listJobs',
        summary: 'List jobs, leaders and partition groups, the most urgent first',
        description:
          'Within each status, the list is in name order. An entry whose status changes between two pages may be ' +
          'missing, or appear on both.',
        querystring: JobsQuery,
        response: responses({ 200: JobPage }, ['NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { prefix = '', status = null, after = null, limit = LIMITS.pageDefault } = request.query
      const query = { prefix: checkPrefix(prefix, 'prefix'), status, after, limit }
      const { rows, next } = await readState(context, request, () =>
        listJobs(context.replica.state, request.span.auth, query, statusDateMs(context)),
      )
      return sendOk(request, reply, { jobs: rows.map(jobSummaryBody), next })
    },
  )
  app.get(
    '/v1/jobs/:name',
    {
      config: { op: OP.get },
      schema: {
        operationId: 'getJob',
        summary: 'Get a job, a leader or a partition group, with the outcomes of each slot',
        params: NameParams,
        querystring: NoQuery,
        response: responses({ 200: Job }, ['JOB_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const job = await readState(context, request, () => {
        const { state } = context.replica
        const view = state.job(name, statusDateMs(context))
        return view && jobBody(view, state.runs(name))
      })
      if (job === null) return sendProblem(request, reply, 'JOB_NOT_FOUND', noJobDetail(name))
      return sendOk(request, reply, job)
    },
  )
  app.delete(
    '/v1/jobs/:name',
    {
      config: { op: OP.jobDelete },
      schema: {
        operationId: 'deleteJob',
        summary: 'Delete the records of a job, a leader or a partition group that no longer runs',
        description:
          'This also deletes its schedule. The lease and an open window of attempts stay, so it never changes ' +
          'who may run. If the job runs again, it gets a new record.',
        params: NameParams,
        querystring: NoQuery,
        headers: Headers,
        response: responses({ 200: JobDeleted }, WRITE_ERRORS),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.jobDelete, request.params),
  )
  workerRoutes(app, context)
}

function workerRoutes(app: App, context: Context): void {
  app.get(
    '/v1/leases/:name/backoff',
    {
      config: { op: OP.backoff },
      schema: {
        operationId: 'getBackoff',
        summary: 'Get how long a partition must not run, or a new worker must wait before it joins',
        description:
          'For a partition, name its group and its `slot`. For a new worker, name the lease `GROUP/workers`, ' +
          'with slot 0.',
        params: NameParams,
        querystring: BackoffQuery,
        response: responses({ 200: Backoff }, ['NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const backoff = await readState(context, request, () => context.replica.state.backoff(name, request.query.slot))
      return sendOk(request, reply, backoff)
    },
  )
  app.post(
    '/v1/leases/:name/hang',
    {
      config: { op: OP.hang },
      schema: {
        operationId: 'reportHang',
        summary: "Report a call that still runs although its partition's grant has ended",
        description:
          'Repeat the report within ttlMs for as long as the call runs. When the call returns, send a ttlMs of 0.',
        params: NameParams,
        querystring: NoQuery,
        headers: Headers,
        body: HangBody,
        response: responses({ 200: HangReported }, WRITE_ERRORS),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.hang, { ...request.body, ...request.params }),
  )
}

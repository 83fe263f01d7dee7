/** Routes of schedules: a worker's poll, and an operator's verbs. A claim is an acquire, and a read is that of the job. */
import { decodeRequest, encodeRequest, OK, OP, SCHEDULE_OPS, type ScheduleAction } from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { dispatch, execute, sendFailure } from '../dispatch/mutation.js'
import { checkClusterId } from '../request/cluster-id.js'
import { defaultToEmptyBody, sendOk } from '../request/content-negotiation.js'
import { BODY_ERRORS, Headers, IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import {
  ScheduleControlled,
  SchedulePauseBody,
  SchedulePollBody,
  SchedulePolled,
  ScheduleVerbBody,
} from '../schemas/schedules.js'

const { schedulePoll, scheduleControl } = SCHEDULE_OPS

const WRITE_ERRORS = [
  ...BODY_ERRORS,
  'JOB_CONFLICT',
  'LIMIT_REACHED',
  'NO_QUORUM',
  'OUTCOME_UNKNOWN',
  'UPGRADE_PENDING',
] as const

const CONTROL = {
  params: NameParams,
  querystring: NoQuery,
  headers: IdempotentHeaders,
  response: responses({ 200: ScheduleControlled }, [...WRITE_ERRORS, 'JOB_NOT_FOUND', 'IDEMPOTENCY_MISMATCH', 'STALE']),
} as const

const ACTIONS: Readonly<Record<Exclude<ScheduleAction, 'pause'>, { summary: string; description?: string }>> = {
  resume: { summary: 'Resume a paused schedule' },
  trigger: {
    summary: 'Run a schedule now',
    description:
      'A worker runs the first of these that exists: a retry that is waiting, the first failed span, or a ' +
      'due time that has passed without a run. If there is none, it runs an extra span.',
  },
  skip: {
    summary: "Give up a schedule's failed or waiting runs",
    description:
      'If the schedule has failed spans, this gives up only those. Otherwise it gives up a retry that is ' +
      'waiting, and the due times that have passed without a run. During a run, it fails with 409 ' +
      'JOB_CONFLICT.',
  },
}

export function scheduleRoutes(app: App, context: Context): void {
  app.post(
    '/v1/jobs/:name/poll',
    {
      config: { op: OP.schedulePoll },
      schema: {
        operationId: 'pollSchedule',
        summary: 'Store a schedule, and get the time until its next run or poll',
        description:
          "Send the worker's settings with every poll. The poll stores them if the job has no schedule yet. If " +
          'the response has a waitMs of 0, claim the run: acquire the lease with `record: "job"` and `scheduled: ' +
          'true`.',
        params: NameParams,
        querystring: NoQuery,
        headers: Headers,
        body: SchedulePollBody,
        response: responses({ 200: SchedulePolled }, WRITE_ERRORS),
      },
    },
    async (request, reply) => {
      const poll = decodeRequest(schedulePoll, encodeRequest(schedulePoll, { ...request.body, ...request.params }))
      checkClusterId(context, request)
      const result = await dispatch(context, request, { ...poll, principal: request.span.principal })
      if (result === null) return reply.hijack()
      if (result.code !== OK) return sendFailure(request, reply, result)
      return sendOk(request, reply, schedulePoll.reply.decode(result.fields))
    },
  )
  app.post(
    '/v1/jobs/:name/pause',
    {
      config: { op: OP.scheduleControl },
      schema: {
        operationId: 'pauseSchedule',
        summary: 'Pause a schedule',
        description: 'While it is paused, only a trigger starts a run.',
        ...CONTROL,
        body: SchedulePauseBody,
      },
      preValidation: defaultToEmptyBody,
    },
    (request, reply) =>
      execute(context, request, reply, scheduleControl, { ...request.body, ...request.params, action: 'pause' }),
  )
  for (const [action, texts] of Object.entries(ACTIONS))
    app.post(
      `/v1/jobs/:name/${action}`,
      {
        config: { op: OP.scheduleControl },
        schema: { operationId: `${action}Schedule`, ...texts, ...CONTROL, body: ScheduleVerbBody },
        preValidation: defaultToEmptyBody,
      },
      (request, reply) => execute(context, request, reply, scheduleControl, { ...request.params, action }),
    )
}

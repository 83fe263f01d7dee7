/** The schemas of outcome records: jobs, leaders and partition groups, and what their workers send and read. */
import { JOB_DETAILS, JOB_STATUSES, JOB_SUMMARY, NEXT, OUTCOME_OPS, PREFIX } from '@leasehold/protocol'
import * as Type from 'typebox'
import { Enum, Exact, Limit, OptionalBackoffCause } from './common.js'
import { omit, replyProperties, requestProperties, responseProperties, schemaOf } from './declared.js'
import { withInt32 } from './widths.js'

export const JobSummary = Type.Object(replyProperties(JOB_SUMMARY.fields), {
  description: 'The recorded outcomes of a job, a leader or a partition group',
})
export const Job = Type.Object({
  ...JobSummary.properties,
  slots: schemaOf(JOB_DETAILS.slots),
  runs: Type.Optional(schemaOf(JOB_DETAILS.runs)),
  failedSpans: Type.Optional(schemaOf(JOB_DETAILS.failedSpans)),
})

export const JobsQuery = Exact({
  prefix: Type.Optional(schemaOf(PREFIX)),
  status: Type.Optional(Enum(JOB_STATUSES, 'Only those with this status')),
  after: Type.Optional(Type.String({ description: "Continue after a page's `next`" })),
  limit: Limit,
})
export const JobPage = Type.Object({
  jobs: Type.Array(JobSummary),
  next: schemaOf(NEXT),
})
export const JobDeleted = Type.Object(replyProperties(OUTCOME_OPS.jobDelete.reply.fields))

export const BackoffQuery = Exact(requestProperties(omit(OUTCOME_OPS.backoff.fields, 'name')))
export const Backoff = Type.Object({
  ...withInt32(omit(responseProperties(OUTCOME_OPS.backoff.reply.fields), 'backoffCause'), 'backoffMs'),
  backoffCause: OptionalBackoffCause,
})
export const HangBody = Exact(requestProperties(omit(OUTCOME_OPS.hang.fields, 'name')))
export const HangReported = Type.Object({})

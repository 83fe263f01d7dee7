/** The schema of the cluster's activity. The document names it after its operation. */
import * as Type from 'typebox'
import { Enum, Ms, UnreadyCause } from './common.js'
import { Int32 } from './widths.js'

const Rates = (description: string) => Type.Array(Type.Number(), { description })
export const Activity = Type.Object({
  member: Type.String({ description: 'The member that responded' }),
  members: Type.Array(Type.String(), { description: 'The members whose rates and problems are included' }),
  missingMembers: Type.Optional(Type.Array(Type.String(), { description: 'The members that did not report in time' })),
  stepMs: Int32(Ms('The time that each value covers')),
  endAt: Type.String({ description: 'When the last step ended, such as 2026-11-22T18:18:04.000Z' }),
  series: Type.Object(
    {
      requests: Rates("All finished requests, except probes and the console's reads"),
      rejected: Rates('Requests rejected by load shedding or at a limit'),
      throttled: Rates('Takes that a member denied because a quota was exceeded'),
      failed: Rates('Other requests that ended in a 5xx error'),
    },
    { description: 'Rates per second, oldest first' },
  ),
  problems: Type.Array(
    Type.Object({
      severity: Enum(['warning', 'critical'], 'Critical problems come first'),
      code: Type.String({ description: 'Identifies the kind of problem, for programs' }),
      detail: Type.String({ description: 'For people: the summary, the cause and the advice in one text' }),
      summary: Type.Optional(Type.String({ description: 'What is wrong. Absent if an older member reports it' })),
      cause: Type.Optional(Type.String({ description: 'A clause that follows the summary' })),
      advice: Type.Optional(Type.String({ description: 'The consequence, and what to do' })),
      member: Type.Optional(Type.String({ description: 'Absent if the problem concerns the whole cluster' })),
      unreadyCause: UnreadyCause,
      between: Type.Optional(
        Type.Array(Type.String(), { description: 'For PEER_LINK_DOWN, the two members that cannot reach each other' }),
      ),
    }),
  ),
})

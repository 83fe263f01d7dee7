/** The schemas of reading and listing leases and their waiters. */
import { HOLDER_VIEW, LEASE_VIEW, LIMITS, PREFIX } from '@leasehold/protocol'
import * as Type from 'typebox'
import { Downtime, Enum, Exact, Limit, Ms, Named, Next, Nullable, OpenEnum, SmallCount, Ttl } from './common.js'
import { omit, responseProperties, schemaOf } from './declared.js'
import { JobSummary } from './jobs.js'
import { Int32, withInt32 } from './widths.js'

const view = withInt32(responseProperties(LEASE_VIEW.fields), 'ttlMs', 'remainingMs', 'slots', 'waiters', 'holderCount')
const holderView = withInt32(responseProperties(HOLDER_VIEW.fields), 'ttlMs', 'remainingMs', 'slot', 'slots')

const Since = (what: string) =>
  Type.Optional(
    Type.String({ description: `${what}, in ISO 8601 by the leader's clock. Absent if an early release recorded it` }),
  )
const HeldSince = Since('When the lease was granted or offered to this holder')
export const Lease = Type.Object({
  ...omit(view, 'slot', 'slots', 'holderCount', 'others'),
  holders: Type.Array(Type.Object({ ...holderView, heldSince: HeldSince }), {
    description: `Oldest first: up to ${LIMITS.holdersPerReadMax}, or one in a listing. The fields above describe the first`,
  }),
  holderCount: view.holderCount,
  heldSince: HeldSince,
  waitingSince: Since('If the lease has waiters, when the longest wait began'),
  match: Type.Optional(
    Type.Object(
      { holder: Named('The holder or waiter'), waiting: Type.Boolean({ description: 'Whether it is a waiter' }) },
      { description: 'In a search by holder: the oldest holder that matches, or else the first such waiter' },
    ),
  ),
  job: Type.Optional(JobSummary),
})
export const LeasesQuery = Exact({
  prefix: Type.Optional(schemaOf(PREFIX)),
  holder: Type.Optional(Type.String({ description: 'Only leases with a holder or waiter whose name has this prefix' })),
  waiting: Type.Optional(Enum(['true', 'false'], 'If true, only leases with waiters')),
  order: Type.Optional(
    Enum(
      ['name', 'waiters', 'age', 'wait'],
      'Sort by name, by the most waiters, by the oldest grant, or by the longest wait. Default: name',
    ),
  ),
  after: Type.Optional(Type.String({ description: "Continue after a page's `next`, or in name order after any name" })),
  limit: Limit,
})
export const LeasePage = Type.Object({ leases: Type.Array(Lease), next: Next })
export const WaitersQuery = Exact({ limit: Limit })
export const Waiters = Type.Object({
  waiters: Type.Array(
    Type.Object({
      holder: Named('Who waits'),
      priority: Int32(Type.Integer({ minimum: LIMITS.priorityMin, description: 'Higher priorities are served first' })),
      slots: view.slots,
      ttlMs: Ttl,
      remainingMs: Int32(Ms('Time until the wait ends without a grant; with waitForever, always 1 hour')),
      connected: Type.Boolean({ description: 'False while a disconnected client keeps its place' }),
      meta: view.meta,
      waitingSince: Since('When the first attempt of the acquire was queued'),
    }),
    { description: 'In the order of service: by priority, then by arrival' },
  ),
  count: SmallCount('Length of the whole queue'),
})
export const PastHoldersQuery = Exact({
  at: Type.String({ description: 'A timestamp with a time zone, such as 2026-11-22T18:18:05Z' }),
})
const PastHolder = Type.Object({
  holder: view.holder,
  token: view.token,
  state: Enum(
    ['held', 'offered', 'kept'],
    '`offered`: the offer was not claimed yet. `kept`: the grant follows a run, and no client has it',
  ),
  since: Nullable(Type.String({ description: 'When it entered that state; null if that is too long ago' })),
  until: Nullable(Type.String({ description: 'When it left that state; null if it has not' })),
})
export const PastHolders = Type.Object({
  name: view.name,
  at: Type.String({ description: "The time, by the leaders' clocks" }),
  holders: Nullable(
    Type.Array(PastHolder, { description: 'Oldest first. Empty if nobody held the lease; null if that is unknown' }),
  ),
  unknown: Type.Optional(
    Type.Object(
      {
        reason: OpenEnum<string>(
          '`beforeHistory`: the history does not reach that far. `gap`: this member lacks events that it needs, ' +
            'and another member may have them. `lost`: a restore or an accepted loss may have dropped writes of ' +
            'that time. An election without a `downtime` may hide such a loss. `clock`: the dates around that time ' +
            'contradict the order of the events, or cluster time. `tooMany`: the answer needs more than 500,000 ' +
            'later events of the lease. Later versions may add reasons',
        ),
        detail: Type.String({ description: 'Explanation for humans' }),
      },
      { description: 'Why the holders are unknown; present only then' },
    ),
  ),
  cluster: Enum(
    ['serving', 'down', 'unknown'],
    'Whether the cluster served at that time. Without an election, a pause of up to 2 s counts as ' +
      '`serving`, and a longer one as `unknown`',
  ),
  outage: Type.Optional(
    Type.Object(
      { ...Downtime.properties, endedAt: Type.String({ description: 'When the next leader was elected' }) },
      {
        description: 'The downtime of an election, if the time lies between that election and the log entry before it',
      },
    ),
  ),
})

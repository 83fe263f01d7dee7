/** Schemas for quotas. Rules that span fields or quotas are checked by `checkQuotaSpec` or the state machine. */
import { KEY_TAG, LIMITS, OPERATIONS, PERIODS, QUOTA_SETTINGS, type QuotaSettings } from '@leasehold/protocol'
import type { TSchema } from 'typebox'
import * as Type from 'typebox'
import {
  bucketState,
  Count,
  Enum,
  Exact,
  IfVersion,
  IntegerField,
  Limits,
  ListQuery,
  Ms,
  Named,
  Next,
  Nullable,
  Replayed,
  ResourceName,
  SmallCount,
} from './common.js'
import { omit, responseProperties, schemaOf, storedProperties, updateProperties } from './declared.js'
import { Anchor, Flag, KeyName, OwnPlan, PendingPlan, Period, Plan } from './quota-fields.js'
import { Int32 } from './widths.js'

const Tokens = (description: string) => Type.Integer({ minimum: 1, maximum: LIMITS.quotaTokensMax, description })
const QuotaName = Named('The quota')
const Version = Type.Integer({ minimum: 1, description: "Increases with every change of the quota's settings" })
const Rate = (description: string) => Type.Number({ minimum: 0, description })

const PausedMs = Count('Time until neither the quota nor an ancestor is paused')
const BlockedMs = Count("Time until the key's block ends")

const bandwidth = {
  tokens: Tokens('Tokens added to the bucket per period'),
  perMs: Type.Integer({ minimum: 1, maximum: LIMITS.quotaPerMsMax, description: 'Length of the period' }),
}
const burst = Tokens('Bucket capacity. Default: the value of `tokens`')

const allowance = {
  tokens: Type.Integer({ minimum: 0, maximum: LIMITS.allowanceTokensMax, description: 'Tokens per key and window' }),
  per: Period('Length of the calendar window. Weeks start on Monday'),
}

const spec = {
  ...storedProperties<QuotaSettings>(QUOTA_SETTINGS),
  keys: Type.Array(Type.Unsafe<[key: string, quota: string]>(Type.Array(Type.String(), { minItems: 2, maxItems: 2 })), {
    maxItems: LIMITS.quotaKeysMax,
    description:
      'Per-key quotas only: `[key, quota]` pairs. Each listed key takes from that quota instead, and has no ' +
      'plan, settle or reset',
  }),
}

const PLANS = `Per-key quotas only: up to ${LIMITS.quotaPlansMax} named limits to use instead of the quota's own rates and allowances`
const Plans = <Plan extends TSchema>(plan: Plan, rule: string) =>
  Type.Optional(Type.Record(Type.String(), plan, { description: `${PLANS}. ${rule}` }))
const GivenBandwidth = Exact({ ...bandwidth, burst: Type.Optional(burst) })
const StoredBandwidth = Type.Object({ ...bandwidth, burst })

const givenLimit = {
  bandwidths: Type.Optional(
    Type.Array(GivenBandwidth, {
      maxItems: LIMITS.quotaBandwidthsMax,
      description:
        'The rates, which must all admit a take. Each has a different perMs. They are required if there are no ' +
        'allowances and no total, or if some are stored. `[]` removes them',
    }),
  ),
  allowances: Type.Optional(
    Type.Array(Exact(allowance), {
      maxItems: PERIODS.length,
      description:
        'Per-key quotas only: limits in calendar windows. If omitted, the stored ones are kept. `[]` removes ' + 'them',
    }),
  ),
}
const storedLimit = {
  bandwidths: Type.Array(StoredBandwidth, {
    description: 'Rate limits. Empty if there are only allowances or a total',
  }),
  allowances: Type.Optional(
    Type.Array(Type.Object(allowance), {
      description:
        'Limits in calendar windows. Absent if there are none. If the quota has some and a plan has none, the ' +
        'list of that plan is empty',
    }),
  ),
}
const TimeZone = (rule: string) =>
  Type.Optional(Type.String({ description: `IANA time zone in which the windows of allowances start. ${rule}` }))

const Strict = (rule: string) =>
  Type.Optional(Type.Boolean({ description: `${rule}. The libraries and the CLI always send true` }))

export const QuotaBody = Exact({
  ...givenLimit,
  timeZone: TimeZone('If omitted, the stored one is kept, which is UTC at first'),
  ...Type.Partial(Type.Object(spec)).properties,
  plans: Plans(Exact(givenLimit), 'If omitted without If-Match, the stored ones are kept. `{}` removes them'),
  strict: Strict(
    "Reject omissions that would lift a limit: of the quota's stored `parent`, of stored `bandwidths`, or " +
      "of a new plan's `bandwidths` if the quota has some",
  ),
})

const limitUpdate = {
  bandwidths: Type.Optional(
    Type.Array(
      Exact({
        ...bandwidth,
        tokens: Type.Optional(Tokens('Tokens added per period. If omitted, those of the stored rate are kept')),
        burst: Type.Optional(Tokens('Bucket capacity. If omitted, a custom burst is kept')),
      }),
      {
        description:
          'Each replaces the rate with the same perMs, or is added. `[]` states that a new plan has none. Null is rejected',
      },
    ),
  ),
  allowances: Type.Optional(
    Type.Array(Exact(allowance), {
      description:
        'Each replaces the allowance with the same period, or is added. `[]` states that a new plan has none. Null is rejected',
    }),
  ),
  removeBandwidths: Type.Optional(
    Type.Array(Type.String(), { description: 'The periods of the rates to remove, such as `m` or `10s`' }),
  ),
  removeAllowances: Type.Optional(
    Type.Array(Period('The period of an allowance to remove'), {
      description: 'The periods of the allowances to remove',
    }),
  ),
}
export const PlanUpdate = Exact(limitUpdate)
export const QuotaUpdateBody = Exact({
  ...limitUpdate,
  timeZone: TimeZone('If omitted, the stored one is kept'),
  ...updateProperties(omit(spec, 'keys')),
  keys: Type.Optional(
    Type.Array(Type.Array(Nullable(Type.String()), { minItems: 2, maxItems: 2 }), {
      description: 'The `[key, quota]` pairs to change or add. A null quota removes the override',
    }),
  ),
  plans: Type.Optional(
    Type.Record(Type.String(), Nullable(PlanUpdate), { description: 'The plans to change or add. Null removes one' }),
  ),
  ifVersion: IfVersion,
  strict: Strict('Reject a new plan that omits its bandwidths, if the quota has some'),
})

const storedSpec = {
  name: QuotaName,
  version: Version,
  ...storedLimit,
  timeZone: TimeZone('Absent for UTC'),
  ...spec,
  plans: Plans(Type.Object(storedLimit), 'Absent if there are none'),
}

export const KeptSettings = Type.Object(
  { timeZone: storedSpec.timeZone, plans: storedSpec.plans },
  {
    description:
      'Present if the quota was deleted or is no longer per-key. It gets these settings back if it becomes ' +
      'per-key again without stating them',
  },
)

const Denied = Count('Takes denied in the last 5 minutes, for lack of tokens or by a pause or a block')
const ShadowDenied = Count('Takes admitted in the last 5 minutes only because the quota is in shadow mode')
export const TakeCounts = Type.Object(
  {
    admitted: Count('Takes admitted in the last 5 minutes, including shadowDenied'),
    denied: Denied,
    shadowDenied: ShadowDenied,
  },
  {
    description:
      'Takes that named the quota, at all members. A denied take from several quotas counts only for the one that denied it',
  },
)
export const WaitingTakes = Type.Object(
  {
    takes: Type.Integer({ minimum: 1, description: 'Takes that are waiting for tokens now' }),
    longestMs: Ms('How long the oldest of them has waited'),
  },
  { description: 'Waiting takes that named the quota, at all members and in their clients. Absent if there are none' },
)
const Members = (description: string) => Type.Optional(Type.Array(Type.String(), { description }))
/** Each of these is absent if the counts are complete. */
const coverage = {
  missingMembers: Members('Members whose takes are not counted, because they did not report in time'),
  restartedMembers: Members('Members that restarted or joined in the last 5 minutes, and have no earlier counts'),
  completeSince: Type.Optional(
    Type.String({
      description: 'When the last of restartedMembers started, in ISO 8601. Earlier takes may be missing',
    }),
  ),
}

export const QuotaSetResponse = Type.Object({ ...storedSpec, replayed: Replayed })
export const Quota = Type.Object({
  ...storedSpec,
  available: SmallCount('Whole tokens left under the rate that has the fewest; 0 for a per-key quota'),
  outstanding: Count('Tokens that members and clients have prefetched and not yet reported as spent'),
  pausedMs: Type.Optional(PausedMs),
  takes: Type.Optional(TakeCounts),
  waiting: Type.Optional(WaitingTakes),
})
export const QuotaListQuery = Exact({
  ...ListQuery.properties,
  order: Type.Optional(
    Enum(
      ['name', 'denied', 'waiting', 'throttled'],
      '`denied` lists up to 100 quotas with recent denials, the most denied first, with their `takes`. ' +
        '`waiting` lists those with waiting takes, the longest wait first. `throttled` lists both, in that ' +
        'order. Default: name',
    ),
  ),
})
export const QuotaPage = Type.Object({
  quotas: Type.Array(Quota),
  next: Next,
  truncated: Type.Optional(
    Type.Literal(true, {
      description: 'With an order other than name: more quotas match than are listed. Narrow the prefix',
    }),
  ),
  ...coverage,
})
export const DeleteQuery = Exact({
  keepUsage: Type.Optional(
    Flag(
      true,
      'False erases the usage, assigned plans and anchors of its keys, also those that an earlier delete kept',
    ),
  ),
})
const KeyRecords = (description: string) =>
  Type.Optional(
    Type.Object(
      {
        usage: SmallCount('Keys with usage'),
        plans: SmallCount('Keys with an assigned plan'),
        anchors: SmallCount('Keys with an anchor'),
      },
      { description: `${description} Absent if there was nothing, and in a replay` },
    ),
  )
export const QuotaDeleted = Type.Object({
  deleted: Type.Literal(true),
  version: Version,
  replayed: Replayed,
  erased: KeyRecords('What was erased.'),
  kept: KeyRecords('What was kept.'),
})

export const KeyParams = Type.Object({ name: ResourceName, key: KeyName })
export const KeyQuery = Exact({ plan: Type.Optional(Plan) })
const AtRenewal = Type.Optional(
  Flag(false, "Make the change at the key's renewal, instead of now. Until then, it is the key's pendingPlan"),
)
export const KeyPlanBody = Exact({ plan: Plan, atRenewal: AtRenewal })
const IfTag = Type.Optional(schemaOf(KEY_TAG))
export const KeyTagQuery = Exact({ ifTag: IfTag })
export const KeyPlanQuery = Exact({ atRenewal: AtRenewal, ifTag: IfTag })
export const KeyPlan = Type.Object({ key: KeyName, plan: OwnPlan, pendingPlan: PendingPlan, replayed: Replayed })
export const KeyAnchorBody = Exact({ anchor: Anchor })
export const KeyAnchor = Type.Object({ key: KeyName, anchor: Nullable(Anchor), replayed: Replayed })
export const SubscribeBody = Exact({
  plan: Nullable(Type.String({ description: "The plan of the new month. Null is the quota's own limits" })),
})
export const Subscribed = Type.Object({
  key: KeyName,
  plan: OwnPlan,
  anchor: Anchor,
  ...responseProperties(omit(OPERATIONS.keySubscribe.reply.fields, 'plan', 'anchor')),
})
const amounts = {
  used: Count('Tokens that count toward the allowance'),
  reserved: Count('The part of `used` that was taken as an estimate, and has not been settled'),
  cleared: Count('Tokens that resets have moved out of `used`. The settle of a take from before a reset adjusts this'),
  clearedReserved: Count('The part of `cleared` that was taken as an estimate, and has not been settled'),
  // Always sent. Making it required would change its type in generated clients.
  billable: Type.Optional(Count('Tokens to bill: `used` - `reserved` + `cleared` - clearedReserved')),
}
export const KeyUsage = Type.Object({
  key: KeyName,
  per: Period("An allowance's period"),
  start: Type.String({ description: 'Start of the window, in ISO 8601' }),
  end: Type.String({ description: 'Start of the next window, in ISO 8601' }),
  ...amounts,
  granted: Count('Extra tokens granted for the window'),
  plan: Nullable(
    Type.String({
      description: 'For an ended window, the plan of its last take. Otherwise the plan assigned to the key',
    }),
  ),
  plans: Type.Array(
    Type.Object({ plan: Nullable(Type.String({ description: "Null stands for the quota's own limits" })), ...amounts }),
    {
      description:
        'The amounts for each plan that takes were made under, most recent last. Bill from these, because a ' +
        'key can change its plan within a window',
    },
  ),
})
export const KeyState = Type.Object({
  key: KeyName,
  ...bucketState,
  limits: Limits,
  plan: OwnPlan,
  pendingPlan: PendingPlan,
  anchor: Type.Optional(Anchor),
  usage: Type.Optional(
    Type.Array(KeyUsage, {
      description: "The current window of each period that the quota counts, whatever the key's plan",
    }),
  ),
  blockedMs: Type.Optional(BlockedMs),
  pausedMs: Type.Optional(PausedMs),
  tag: Type.Optional(
    Type.String({
      description:
        "Send it as ifTag to make a change conditional. It changes with the key's plan, pending plan, anchor " +
        "and granted tokens. It also changes when the key's longest window ends, and with the quota's version. " +
        'Takes do not change it',
    }),
  ),
})
export const KeyChanged = Type.Object({ key: KeyName, ...bucketState, limits: Limits, replayed: Replayed })
const ShownPlan = Type.Optional(
  Type.String({ description: 'The plan that takes name, whose limits the response shows' }),
)
export const GrantBody = Exact({
  tokens: Type.Integer({
    minimum: -LIMITS.allowanceTokensMax,
    maximum: LIMITS.allowanceTokensMax,
    description: 'Extra tokens until the current window ends. A negative number takes granted tokens back',
  }),
  per: Type.Optional(Nullable(Period('The allowance that gets them. Default: every allowance'))),
  plan: ShownPlan,
})

export const ResetQuery = Exact({
  only: Type.Optional(
    Enum(['rates', ...PERIODS], 'Reset only the rates, or the usage of one period. Default: all rates and periods'),
  ),
  ifTag: IfTag,
})

export const DurationBody = Exact({
  durationMs: Type.Integer({
    minimum: 1,
    maximum: LIMITS.suspensionMsMax,
    description: 'How long to reject takes. A longer pause or block that is in effect is kept',
  }),
})
export const Paused = Type.Object({ name: QuotaName, pausedMs: PausedMs, replayed: Replayed })
export const Blocked = Type.Object({ key: KeyName, blockedMs: BlockedMs, replayed: Replayed })
export const BlocksQuery = Exact({
  after: Type.Optional(Type.String({ description: 'Start after this key; pass `next` from the previous page' })),
  limit: Type.Optional(IntegerField(1, LIMITS.pageMax, LIMITS.pageDefault, 'Maximum number of keys')),
})
export const Blocks = Type.Object({
  blocks: Type.Array(Type.Object({ key: KeyName, blockedMs: BlockedMs })),
  next: Next,
})

export const Usage = Type.Object({
  spentPerS: Rate(
    'Tokens spent per second in the last 10 s, also by descendants; too low just after the member starts, and 0 for a per-key quota',
  ),
  plans: Type.Optional(
    Type.Array(
      Type.Object({
        plan: Plan,
        assignedKeys: SmallCount('Keys that are assigned to the plan'),
        pendingKeys: Type.Optional(SmallCount('Keys that change to the plan at their renewal. Absent if 0')),
      }),
      {
        description: 'Only for a per-key quota',
      },
    ),
  ),
})

const Rates = (description: string) => Type.Array(Type.Number(), { description })
export const QuotaActivity = Type.Object({
  takes: TakeCounts,
  waiting: Type.Optional(WaitingTakes),
  ...coverage,
  stepMs: Int32(Ms('The time that each value covers')),
  endAt: Type.String({ description: 'When the last step ended, in ISO 8601' }),
  series: Type.Object(
    {
      admitted: Rates('Admitted takes, including shadowDenied'),
      denied: Rates('Denied takes'),
      shadowDenied: Rates('Takes admitted only because the quota is in shadow mode'),
      spent: Rates('Tokens spent, also by descendants; 0 for a per-key quota'),
    },
    { description: 'Rates per second, oldest first' },
  ),
})

export const TOP_DEFAULT = 20
export const TopQuery = Exact({
  limit: Type.Optional(IntegerField(1, LIMITS.pageMax, TOP_DEFAULT, 'Maximum number of keys')),
  order: Type.Optional(
    Enum(
      ['requested', 'denied', 'waiting', 'throttled'],
      '`requested` sorts by ratePerS. `denied` lists keys with recent denials, the most denied first. ' +
        '`waiting` lists keys with waiting takes, the longest wait first. `throttled` lists keys that the ' +
        'total throttles, by ratePerS. Default: requested',
    ),
  ),
  key: Type.Optional(Type.String({ description: 'List only this key, however busy it is' })),
})
export const TotalUse = Type.Object(
  {
    limitPerS: Rate("The total's rate, in tokens per second"),
    admittedPerS: Rate("Tokens that all keys get per second, averaged over four times the total's fill time"),
    throttledKeys: SmallCount(
      'Keys that the total has denied, or made wait, in the last 10 s. It may miss those that have had no tokens lately',
    ),
  },
  { description: "The use of the quota's total. Absent if it has none" },
)
export const Top = Type.Object({
  keys: Type.Array(
    Type.Object({
      key: KeyName,
      ratePerS: Rate('Tokens requested per second, whether admitted or not, with a half-life of 30 s'),
      errorPerS: Rate('The most by which ratePerS may be overestimated'),
      admittedPerS: Type.Optional(Rate('With a total, for the busiest keys: tokens that the key gets per second')),
      throttled: Type.Optional(
        Type.Boolean({
          description: 'With admittedPerS: the total has denied the key, or made it wait, in the last 10 s',
        }),
      ),
      denied: Denied,
      shadowDenied: ShadowDenied,
      waiting: Type.Optional(WaitingTakes),
      plan: Type.Optional(Type.String({ description: 'The plan assigned to the key' })),
      deniedPlan: Type.Optional(
        Type.String({ description: "The plan that the key's latest denied take named. An assigned plan overrides it" }),
      ),
      deniedBy: Type.Optional(
        Type.Object(
          {
            limits: Type.Array(Type.String(), {
              description:
                'Those that had too few tokens, such as `1h`, `month` or `total`. A take that gave up waiting may name ' +
                'none',
            }),
            cost: Count('The tokens that the take needed'),
          },
          { description: "The limits that last denied one of the key's takes, in the last 5 minutes" },
        ),
      ),
      blockedMs: Type.Optional(BlockedMs),
    }),
  ),
  totalPerS: Rate('Tokens requested per second by all keys together, whether admitted or not'),
  total: Type.Optional(TotalUse),
  takes: TakeCounts,
  waiting: Type.Optional(WaitingTakes),
  deniedError: Count("The most by which a key's denials may be undercounted; 0 unless very many keys are denied"),
  waitingError: Type.Optional(
    Count("The most by which a key's waiting takes may be undercounted; absent unless very many keys have some"),
  ),
  ...coverage,
})

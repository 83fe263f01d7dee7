/** Schemas for takes, and for their cancels and settles. */
import {
  CANCEL_RESULT,
  CANCELED_AGE_MS,
  LIMITS,
  RESERVATION_ID,
  RESERVATION_TTL_MS,
  TAKE_ITEM,
  TAKE_OPTIONS,
  TAKEN,
} from '@leasehold/protocol'
import * as Type from 'typebox'
import { Enum, Exact, IntegerField, Limits, Named, SmallCount } from './common.js'
import { omit, requestProperties, responseProperties, schemaOf } from './declared.js'
import { Flag, KeyName } from './quota-fields.js'
import { withInt32 } from './widths.js'

export const TakeBody = Exact({
  ...requestProperties(omit(TAKE_ITEM, 'quota')),
  upTo: Type.Optional(Flag(false, 'Take as many tokens as are available, up to cost')),
  peek: Type.Optional(Flag(false, 'Report what a take would return, without taking anything')),
  waitMs: Type.Optional(
    IntegerField(
      0,
      LIMITS.waitMsMax,
      0,
      'How long to wait in the queue for the tokens. The take stays open until it is served (200), or is ' +
        'certain to miss this time (429). Closing the connection leaves the queue. To wait for more than an ' +
        'hour, repeat the take with a new idempotency key after each 429',
    ),
  ),
  estimate: Type.Optional(
    Flag(
      false,
      'Reserve the tokens with no expiry: they stay charged, and are reported as reserved until they are ' + 'settled',
    ),
  ),
  ttlMs: Type.Optional(schemaOf(RESERVATION_TTL_MS)),
  defaultTtl: Type.Optional(schemaOf(TAKE_OPTIONS.defaultTtl)),
  unresolved: Type.Optional(schemaOf(TAKE_OPTIONS.unresolved)),
})
export const TakeManyBody = Exact({
  items: Type.Array(Exact(requestProperties(TAKE_ITEM)), {
    minItems: 1,
    maxItems: LIMITS.takeItemsMax,
    description: 'Tokens are taken from all of these quotas or from none',
  }),
})
export const CancelTakesBody = Exact({
  takes: Type.Array(
    Exact({
      idempotencyKey: Type.String({ minLength: 1, description: "The take's Idempotency-Key" }),
      ageMs: schemaOf(CANCELED_AGE_MS),
      items: Type.Array(Exact(requestProperties(TAKE_ITEM)), {
        minItems: 1,
        maxItems: LIMITS.takeItemsMax,
        description: 'What the take asked of each quota, in its order',
      }),
      upTo: Type.Optional(Flag(false, 'The take had upTo')),
      ttlMs: Type.Optional({ ...schemaOf(RESERVATION_TTL_MS), description: "The take's ttlMs, if it had one" }),
      defaultTtl: Type.Optional(Flag(false, 'The take had defaultTtl')),
    }),
    {
      minItems: 1,
      maxItems: LIMITS.cancelTakesMax,
      description: `Each take as it was sent, with at most ${LIMITS.cancelTakesMax} items in all`,
    },
  ),
})
export const TakesCanceled = Type.Object({
  results: Type.Array(
    Type.Object({
      outcome: schemaOf(CANCEL_RESULT.fields.outcome),
      code: Type.Optional(schemaOf(CANCEL_RESULT.fields.code)),
      detail: Type.Optional(schemaOf(CANCEL_RESULT.fields.detail)),
    }),
    { description: 'One for each take, in order' },
  ),
})
const TakenAtMs = (description: string) =>
  Type.Optional(Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER, description }))
export const ReceiptItem = Exact({
  quota: Named('A quota that the take charged'),
  key: KeyName,
  id: { ...schemaOf(RESERVATION_ID), description: 'Identifies the charge. Its content is not specified' },
})
/** One schema for responses and requests, so that a generated client has one type for both. A copy would lose its name. */
export const Receipt = Type.Optional(
  Type.Object(
    {
      items: Type.Array(ReceiptItem, {
        minItems: 1,
        maxItems: LIMITS.takeItemsMax,
        description: 'One for each key that was charged',
      }),
    },
    {
      additionalProperties: false,
      description: 'All that the settle of a take with a key needs. Send it back unchanged',
    },
  ),
)
export const Taken = Type.Object({
  admitted: Type.Literal(true),
  ...withInt32(
    responseProperties(
      omit(
        TAKEN.fields,
        'nextMs',
        'windowMs',
        'shadow',
        'limits',
        'takenAtMs',
        'estimate',
        'usage',
        'whenUnavailable',
        'pendingPlan',
        'reservation',
      ),
    ),
    'taken',
  ),
  limits: Limits,
  takenAtMs: TakenAtMs('Present if the take was counted in calendar windows'),
  estimate: Type.Optional(Type.Literal(true, { description: 'Present if the tokens count as reserved' })),
  reservation: Type.Optional(
    Type.Object(
      {
        id: Type.String({ description: 'Pass it to the settle of the reservation' }),
        tokens: SmallCount('Tokens that were charged; 0 if shadow or whenUnavailable admitted the take uncounted'),
        counted: Type.Boolean({ description: 'Whether allowances counted it. Otherwise nothing expires' }),
      },
      { description: 'Replaces takenAtMs and estimate if the take had ttlMs, or if defaultTtl applied' },
    ),
  ),
  whenUnavailable: Type.Optional(Enum(['deny', 'allow'], "The quota's setting, for takes during an outage")),
  receipt: Receipt,
})

const Used = (description: string) => Type.Integer({ minimum: 0, maximum: LIMITS.quotaTokensMax, description })
const KeepRates = Type.Optional(Flag(false, 'Settle only the allowances, and leave the rates charged'))
export const SettleBody = Exact({
  receipt: Receipt,
  key: Type.Optional({
    ...KeyName,
    description: 'The rate-limit key. With a receipt, it is needed only if the take charged several keys of this quota',
  }),
  reserved: Type.Optional(
    Used('Without a receipt: tokens that were taken before the work, or 0 to charge without a take'),
  ),
  actual: Used('Tokens that the work actually cost'),
  takenAtMs: TakenAtMs(
    "Without a receipt: from the take's response. A quota with allowances needs it if `reserved` is above " +
      '0. In a charge without a take, it selects the windows of that earlier date, even if the key had no ' +
      'usage in them. Such a new month starts no earlier than the end of the last month that the quota ' +
      'dropped',
  ),
  estimate: Type.Optional(Flag(false, "Without a receipt: from the take's response")),
  plan: Type.Optional(Type.String({ description: 'Without a receipt: the plan that the take named' })),
  keepRates: KeepRates,
})
export const SettleReservationBody = Exact({
  key: KeyName,
  reservation: schemaOf(RESERVATION_ID),
  actual: Used('Tokens that the work actually cost'),
  keepRates: KeepRates,
})

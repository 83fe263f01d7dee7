/**
 * Draws (token prefetches) and their encoding, in the log and between members. It is flat, so that a command stays an
 * array of scalars. Below, `n × (...)` is a count followed by that many groups.
 *
 *   [member, incarnation, seq, n × (quota, allotmentId, spent, returned), n × (quota, n × (tokens, weight, least))]
 *
 * Between members, if takes are queued, this is followed by [true, n × (index of the want, n × (waitedMs))].
 */
import { type Incarnation, incarnation } from '../brands.js'
import { ArrayReader } from '../codec/array-reader.js'
import { LIMITS } from '../limits.js'
import type { Composite } from '../operations/fields.js'
import { ProtocolError } from '../protocol-error.js'

/**
 * A member's usage report for an allotment: quota tokens granted to it in advance. The counts are cumulative
 * over the allotment, so a report may be duplicated or lost. `spent` tokens were admitted, and `returned` tokens can no
 * longer be spent. The rest may still be spent.
 */
export interface UsageReport {
  readonly quota: string
  /** Identifies the allotment, by the draw that opened it. */
  readonly allotmentId: number
  readonly spent: number
  readonly returned: number
}

/**
 * A request for `tokens`. `weight` determines its share when tokens are scarce. `least` is the smallest useful grant: a
 * take that costs five needs five, and 1 accepts any amount.
 */
export type Demand = readonly [tokens: number, weight: number, least: number]
/**
 * A `least` that marks a demand as a pure prefetch, which no request is waiting for. The leader gives it only what the
 * other demands leave over. The state machine treats it as 1.
 */
export const IN_ADVANCE = 0

/** One member's demands on one quota. */
export interface Want {
  readonly quota: string
  readonly demands: readonly Demand[]
  /** If the first demands are queued takes, how long each has waited. Read only by the leader, and not logged. */
  readonly waitedMs?: readonly number[]
}

/** A prefetch of quota tokens: all of one member's current demands and usage reports. */
export interface Draw {
  readonly member: string
  readonly incarnation: Incarnation
  /** Counts from 1 within the incarnation. A draw is applied at most once, and never after a later one. */
  readonly seq: number
  readonly reports: readonly UsageReport[]
  readonly wants: readonly Want[]
}

/** Tokens held back in a quota, and therefore in its ancestors. */
export interface Reserved {
  readonly quota: string
  readonly tokens: number
}

/**
 * A member's oldest queued take on a quota, which is its first demand if it draws now. That member's demands on the
 * quota are granted in full or not at all, because a queued take keeps its place and cannot use a partial grant.
 */
export interface Priority {
  readonly member: string
  readonly quota: string
  /** Tokens that the take needs. */
  readonly cost: number
  /** The part of `cost` that is set aside for the take. No other demand may use these tokens. */
  readonly credit: number
}

type Field = string | number

function listOf<T>(
  push: (fields: Field[], item: T) => void,
  read: (reader: ArrayReader) => T,
): Composite<readonly T[]> {
  return {
    write(items) {
      const fields: Field[] = [items.length]
      for (const item of items) push(fields, item)
      return fields
    },
    read: (reader) => reader.list(() => read(reader)),
  }
}

export const DRAWS = listOf(pushDraw, readDraw)

export const RESERVED = listOf<Reserved>(
  (fields, { quota, tokens }) => fields.push(quota, tokens),
  (reader) => ({ quota: reader.text('quota'), tokens: reader.natural('tokens') }),
)

export const PRIORITIES = listOf<Priority>(
  (fields, { member, quota, cost, credit }) => fields.push(member, quota, cost, credit),
  (reader) => ({
    member: reader.text('member'),
    quota: reader.text('quota'),
    cost: reader.positive('cost'),
    credit: reader.natural('credit'),
  }),
)

export function drawFields(draw: Draw): readonly (Field | true)[] {
  const fields: Field[] = []
  pushDraw(fields, draw)
  const waits = draw.wants.flatMap(({ waitedMs }, index) =>
    waitedMs === undefined ? [] : [[index, waitedMs.length, ...waitedMs]],
  )
  return waits.length === 0 ? fields : [...fields, true, waits.length, ...waits.flat()]
}

/**
 * Decodes a draw from another member, ignoring trailing fields added by later versions. Throws ProtocolError if it is
 * malformed or too large.
 */
export function drawOfFields(f: readonly unknown[]): Draw {
  const reader = new ArrayReader(f)
  const draw = readDraw(reader)
  const { drawQuotasMax, drawDemandsMax, drawRowsMax } = LIMITS
  const demandsMax = draw.wants.reduce((sum, { demands }) => Math.max(sum, demands.length), 0)
  if (draw.reports.length > drawQuotasMax || draw.wants.length > drawQuotasMax || demandsMax > drawDemandsMax) {
    throw new ProtocolError(
      'TOO_LARGE',
      `a draw must have at most ${drawQuotasMax} quotas, and ${drawDemandsMax} demands on each`,
    )
  }
  if (rowsOf(draw) > drawRowsMax) throw new ProtocolError('TOO_LARGE', `a draw must have at most ${drawRowsMax} rows`)
  if (reader.next() !== true) return draw
  const waits = new Map(
    reader.list(() => [reader.natural('want'), reader.list(() => reader.natural('waitedMs'))] as const),
  )
  const wants = draw.wants.map((want, index) => (waits.has(index) ? { ...want, waitedMs: waits.get(index)! } : want))
  return { ...draw, wants }
}

/** The size of a draw: its number of reports, wants and demands. */
export function rowsOf({ reports, wants }: Draw): number {
  return wants.reduce((sum, { demands }) => sum + 1 + demands.length, reports.length)
}

function pushDraw(fields: Field[], { member, incarnation, seq, reports, wants }: Draw): void {
  fields.push(member, incarnation, seq, reports.length)
  for (const { quota, allotmentId, spent, returned } of reports) fields.push(quota, allotmentId, spent, returned)
  fields.push(wants.length)
  for (const { quota, demands } of wants) {
    fields.push(quota, demands.length)
    for (const [tokens, weight, least] of demands) fields.push(tokens, weight, least)
  }
}

function readDraw(reader: ArrayReader): Draw {
  const demand = (): Demand => [reader.natural('tokens'), reader.positive('weight'), reader.natural('least')]
  return {
    member: reader.text('member'),
    incarnation: incarnation(reader.natural('incarnation')),
    seq: reader.natural('seq'),
    reports: reader.list(
      (): UsageReport => ({
        quota: reader.text('quota'),
        allotmentId: reader.natural('allotmentId'),
        spent: reader.natural('spent'),
        returned: reader.natural('returned'),
      }),
    ),
    wants: reader.list((): Want => ({ quota: reader.text('quota'), demands: reader.list(demand) })),
  }
}

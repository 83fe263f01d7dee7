/**
 * Encoding of draws (token prefetches) in the log and between members. It is flat, so that a command stays an array of
 * scalars. Below, `n × (...)` is a count followed by that many groups.
 *
 *   draw       [member, incarnation, seq, n × (quota, allotmentId, spent, returned),
 *               n × (quota, n × (tokens, weight, least))]
 *              between members, if takes are queued, followed by [true, n × (index of the want, n × (waitedMs))]
 *   allocate   [71, n × (draw), n × (quota, reserved tokens)]
 *              from format 4, if there are priorities, followed by [n × (member, quota, cost, credit)]
 */
import { incarnation } from '../brands.js'
import type { Allocate, Demand, Draw, Priority, Reserved, UsageReport, Want } from '../commands.js'
import { LIMITS } from '../limits.js'
import { INTERNAL_OP } from '../ops.js'
import { invalidArgument, ProtocolError } from '../protocol-error.js'
import { checkCount, checkInteger, checkNatural, checkText } from '../validate/checks.js'

type Field = string | number

export function allocateFields({ op, draws, reserved, priorities = [] }: Allocate): readonly Field[] {
  const fields: Field[] = [op, draws.length]
  for (const draw of draws) pushDraw(fields, draw)
  fields.push(reserved.length)
  for (const { quota, tokens } of reserved) fields.push(quota, tokens)
  if (priorities.length > 0) fields.push(priorities.length)
  for (const { member, quota, cost, credit } of priorities) fields.push(member, quota, cost, credit)
  return fields
}

/** Decodes an allocate command. Throws ProtocolError if it is malformed or unknown to this version. */
export function allocateOfFields(f: readonly unknown[]): Allocate {
  const reader = new FieldReader(f, 1)
  const draws = reader.list(() => readDraw(reader))
  const reserved = reader.list((): Reserved => ({ quota: reader.text('quota'), tokens: reader.natural('tokens') }))
  const priority = (): Priority => ({
    member: reader.text('member'),
    quota: reader.text('quota'),
    cost: reader.positive('cost'),
    credit: reader.natural('credit'),
  })
  const priorities = f[reader.at] ? reader.list(priority) : null
  checkCount(f, reader.at, 'allocate')
  return { op: INTERNAL_OP.allocate, draws, reserved, ...(priorities !== null && { priorities }) }
}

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
  const reader = new FieldReader(f, 0)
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
  if (f[reader.at++] !== true) return draw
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

function readDraw(reader: FieldReader): Draw {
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

class FieldReader {
  readonly #fields: readonly unknown[]
  at: number

  constructor(fields: readonly unknown[], at: number) {
    this.#fields = fields
    this.at = at
  }

  text(field: string): string {
    return checkText(this.#fields[this.at++], field)
  }
  natural(field: string): number {
    return checkNatural(this.#fields[this.at++], field)
  }
  positive(field: string): number {
    return checkInteger(this.#fields[this.at++], field, 1, Number.MAX_SAFE_INTEGER)
  }
  list<T>(item: () => T): readonly T[] {
    const items: T[] = []
    for (let left = this.natural('count'); left > 0; left--) {
      if (this.at >= this.#fields.length) throw invalidArgument('the draw is truncated')
      items.push(item())
    }
    return items
  }
}

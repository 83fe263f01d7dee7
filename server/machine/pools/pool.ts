/** One pool: its specification, and its workers in the order of their ids. */
import { NO_PEAK, type Peak, POOL_FIELDS, type PoolSpec, poolFields, poolOfFields } from '@leasehold/protocol'
import type { Due } from '../collections/timer-wheel.js'
import type { Row } from '../tables/dirty-rows.js'
import type { FieldReader } from '../tables/field-reader.js'
import type { Codec } from '../tables/table.js'
import type { DepartureRow } from './history.js'
import type { Worker } from './worker.js'

/** `endMs`: when it is looked at next. Stored, so that a member that starts anew looks at the same entries as the others. */
export interface Pool extends Row, Due {
  readonly name: string
  /** The token under which it was made. Unique. */
  readonly epoch: number
  /** Of the specification and the table of workers. */
  version: number
  spec: PoolSpec
  /** When the settle window ends in which workers gather; 0: none gathers. */
  windowMs: number
  /** Lost workers (down, or tombstones) that no newcomer has made up for. */
  unreplaced: number
  /** See PoolHistory. */
  earlierSize: Peak
  earlierSpares: Peak
  /** The table of workers has changed within this entry, and the version has not yet. */
  changed: boolean
  /** Derived. Sorted by id. */
  readonly workers: Worker[]
  /** Derived. By the keys of their rows. */
  readonly departures: Map<string, DepartureRow>
}

export const poolCodec: Codec<Pool> = {
  name: 'pools',
  keyOf: (pool) => pool.name,
  encode: (pool) => [
    pool.epoch,
    pool.version,
    pool.windowMs,
    pool.endMs,
    ...poolFields(pool.spec),
    ...laterFields(pool),
  ],
  decode: (name, fields) => ({
    ...blankPool(name, fields.int(), fields.int(), fields.int()),
    endMs: fields.int(),
    spec: specOf(fields.take(POOL_FIELDS)),
    ...(fields.more && { unreplaced: fields.int(), earlierSize: peakOf(fields), earlierSpares: peakOf(fields) }),
  }),
}

/** Omitted while they are all 0, as they are before POOL_REPLACEMENT_FORMAT. */
function laterFields({ unreplaced, earlierSize, earlierSpares }: Pool): readonly number[] {
  const fields = [unreplaced, earlierSize.value, earlierSize.untilMs, earlierSpares.value, earlierSpares.untilMs]
  return fields.some((field) => field !== 0) ? fields : []
}

const peakOf = (fields: FieldReader): Peak => ({ value: fields.int(), untilMs: fields.int() })

const specOf = (fields: readonly unknown[]): PoolSpec => {
  if (fields.length !== POOL_FIELDS) throw new RangeError(`a pool's row has ${fields.length} fields behind its version`)
  return poolOfFields(fields, 0)
}

function blankPool(name: string, epoch: number, version: number, windowMs: number): Omit<Pool, 'spec'> {
  return {
    saved: 0,
    change: -1,
    placedMs: 0,
    slot: 0,
    endMs: 0,
    name,
    epoch,
    version,
    windowMs,
    unreplaced: 0,
    earlierSize: NO_PEAK,
    earlierSpares: NO_PEAK,
    changed: false,
    workers: [],
    departures: new Map(),
  }
}

export const freshPool = (name: string, epoch: number, version: number, spec: PoolSpec): Pool => ({
  ...blankPool(name, epoch, version, 0),
  spec,
})

/** Where the worker with this id stands, or would stand. */
export function indexOfWorker({ workers }: Pool, id: string): number {
  let low = 0
  let high = workers.length
  while (low < high) {
    const mid = (low + high) >>> 1
    if (workers[mid]!.id < id) low = mid + 1
    else high = mid
  }
  return low
}

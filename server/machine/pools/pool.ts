/** The rows of a worker pool and of its former workers. */
import {
  type Departure,
  NO_PEAK,
  type Peak,
  POOL_FIELDS,
  type PoolHistory,
  type PoolSpec,
  poolFields,
  poolOfFields,
} from '@leasehold/protocol'
import type { Timer } from '../collections/timer-wheel.js'
import type { Row } from '../tables/dirty-rows.js'
import type { FieldReader } from '../tables/field-reader.js'
import type { Codec } from '../tables/table.js'
import type { Worker } from './worker.js'

/** `endMs` is when to reconcile the pool next. It is stored, so that a restarted member does so at the same entries. */
export interface Pool extends Row, Timer {
  readonly name: string
  /** The fencing token issued when the pool was created. Unique. */
  readonly epoch: number
  /** Increases whenever the spec or the published workers change. */
  version: number
  spec: PoolSpec
  /** When the current settle window ends, or 0 if none is open. */
  windowMs: number
  /** The number of lost workers (down, or tombstones) that no newcomer has replaced. */
  unreplaced: number
  /** See PoolHistory. */
  earlierSize: Peak
  earlierSpares: Peak
  /** The published map has changed during this entry, and `version` has not been increased yet. */
  changed: boolean
  /** An index, sorted by id. Not stored with this row. */
  readonly workers: Worker[]
  /** An index, by row key. Not stored with this row. */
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
    ...replacementFields(pool),
  ],
  decode: (name, fields) => ({
    ...blankPool(name, fields.int(), fields.int(), fields.int()),
    endMs: fields.int(),
    spec: specOf(fields.take(POOL_FIELDS)),
    ...(fields.more && { unreplaced: fields.int(), earlierSize: peakOf(fields), earlierSpares: peakOf(fields) }),
  }),
}

/** Omitted while they are all 0, as they are before POOL_REPLACEMENT_FORMAT. */
function replacementFields({ unreplaced, earlierSize, earlierSpares }: Pool): readonly number[] {
  const fields = [unreplaced, earlierSize.value, earlierSize.untilMs, earlierSpares.value, earlierSpares.untilMs]
  return fields.some((field) => field !== 0) ? fields : []
}

const peakOf = (fields: FieldReader): Peak => ({ value: fields.int(), untilMs: fields.int() })

const specOf = (fields: readonly unknown[]): PoolSpec => {
  if (fields.length !== POOL_FIELDS)
    throw new RangeError(`stored pool spec has ${fields.length} fields, expected ${POOL_FIELDS}`)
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

export const newPool = (name: string, epoch: number, version: number, spec: PoolSpec): Pool => ({
  ...blankPool(name, epoch, version, 0),
  spec,
})

/** The index of the worker with this id, or the index at which to insert it. */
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

/** A worker that was in the map earlier, kept for lookback (history.ts). */
export interface DepartureRow extends Row, Departure {
  readonly pool: string
  weight: number
  untilMs: number
}

/** Pool names, worker ids and zones contain no spaces. */
export const departureKey = ({ pool, id, zone }: Pick<DepartureRow, 'pool' | 'id' | 'zone'>): string =>
  `${pool} ${id} ${zone}`

export const departureCodec: Codec<DepartureRow> = {
  name: 'departures',
  keyOf: departureKey,
  encode: ({ weight, untilMs }) => [weight, untilMs],
  decode: (key, fields) => {
    const [pool, id, zone] = key.split(' ') as [string, string, string]
    return { saved: 0, change: -1, pool, id, zone, weight: fields.int(), untilMs: fields.int() }
  },
}

export function historyOf(pool: Pool): PoolHistory {
  const departures = departuresNewestFirst(pool).map(({ id, zone, weight, untilMs }) => ({ id, zone, weight, untilMs }))
  return { shardSize: pool.earlierSize, spares: pool.earlierSpares, departures }
}

/** Ties are broken by key, because the order of the Map differs after a restart. */
export const departuresNewestFirst = ({ departures }: Pool): DepartureRow[] =>
  [...departures.keys()]
    .sort()
    .map((key) => departures.get(key)!)
    .sort((a, b) => b.untilMs - a.untilMs)

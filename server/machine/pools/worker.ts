/**
 * The row of one worker in a pool, and its state transitions:
 *
 *   (none)     -- join -->                 waiting
 *   waiting    -- settle window -->        up
 *   waiting    -- expiry or leave -->      (none)
 *   up         -- expiry or keepPlace -->  down
 *   down       -- join -->                 up
 *   down       -- forgetMs -->             forgotten
 *   up, down   -- leave -->                (none), or forgotten in an isolated pool
 *   forgotten  -- join, settle window -->  up
 *   forgotten  -- one hour -->             (none)
 *
 * A forgotten worker is a tombstone: it is in no shard but keeps its position in the deal, so a tenant that crashes its
 * workers is not given new ones without limit. A worker that is disposed of without leave() becomes a tombstone at
 * once, unless that is part of a scale-down (`detectScaleDown`).
 */

import { WORKER, type WorkerState } from '@leasehold/protocol'
import { nameBytes, ROW_BYTES } from '../heap-bytes.js'
import type { Row } from '../tables/dirty-rows.js'
import type { Codec } from '../tables/table.js'

export interface Worker extends Row {
  readonly pool: string
  readonly id: string
  zone: string
  weight: number
  state: WorkerState
  /** The fencing token of the last join. */
  token: number
  principal: string
  /** 0 after the worker has left. */
  ttlMs: number
  /** When the worker's grant expires, or 0 if it has ended. */
  endMs: number
  /** The worker's position in an isolated pool, or -1. */
  place: number
  /** Since when the worker has been in the map with this weight and zone. For a waiting worker, when it joined. */
  sinceMs: number
  weightBefore: number
  /** When the worker went down or was forgotten, or 0. */
  goneMs: number
  /** The zone from the last join. Like `nextWeight`, it takes effect with the next settle window. */
  nextZone: string
  nextWeight: number
  /** It was disposed of without leave(). Cleared when it joins again, or a scale-down is detected. */
  disposed: boolean
  /** Its disposal reported that the work failed. Cleared when it joins again. */
  crashed: boolean
  /** It entered an isolated pool that already had tenants, so it may have been started to replace their workers. */
  late: boolean
  /** It was lost together with more workers than one tenant can reach. Cleared when it joins again. */
  massLoss: boolean
  /** It gets no new requests. Independent of `state`, so that a cordon cannot freeze the pool or cause a tombstone. */
  cordoned: boolean
  /** From the last join. Changing it changes the map. */
  meta: string | null
}

/** Bits of a row's optional flags field. */
const DISPOSED = 1
const MASS_LOSS = 2
const CORDONED = 4
const CRASHED = 8
const LATE = 16

/** Pool names and worker ids contain no spaces. */
export const workerKey = (pool: string, id: string): string => `${pool} ${id}`

export const isLive = ({ endMs }: Worker): boolean => endMs > 0
export const isInMap = ({ state }: Worker): boolean => state === WORKER.up || state === WORKER.down
/** Has joined and is not in any shard yet. */
export const isWaiting = (worker: Worker): boolean => isLive(worker) && !isInMap(worker)
/** Forgotten, and not about to enter again. */
export const isTombstone = (worker: Worker): boolean => worker.state === WORKER.forgotten && !isLive(worker)
/** Left through leave(), or was removed by an operator. */
export const hasLeft = ({ ttlMs, disposed }: Worker): boolean => ttlMs === 0 && !disposed
/** Was disposed of, either by an exception or at an orderly exit. */
export const mayBeOrderly = ({ disposed, crashed }: Worker): boolean => disposed && !crashed

/** Workers that enter within this time of each other were started together. */
export const GENERATION_MS = 1_000
/**
 * Whether `worker` belongs to a later generation than `other`, and so may have been started to replace it. Once an
 * isolated pool has tenants, the order of entering decides, however little time lies between.
 */
export function isNewer(worker: Worker, other: Worker): boolean {
  if (worker.late && (!other.late || worker.sinceMs > other.sinceMs)) return true
  return worker.sinceMs >= other.sinceMs + GENERATION_MS
}

/** Whether the worker enters the map, or changes its zone or weight, with the next settle window. */
export function isEntering(worker: Worker): boolean {
  if (!isLive(worker)) return false
  return !isInMap(worker) || worker.nextZone !== worker.zone || worker.nextWeight !== worker.weight
}

export const workerCodec: Codec<Worker> = {
  name: 'workers',
  keyOf: (worker) => workerKey(worker.pool, worker.id),
  bytesOf: ({ pool, id }) => ROW_BYTES.worker + 2 * (nameBytes(pool) + nameBytes(id)),
  encode: (w) => [
    w.zone,
    w.weight,
    w.state,
    w.token,
    w.principal,
    w.ttlMs,
    w.endMs,
    w.place,
    w.sinceMs,
    w.weightBefore,
    w.goneMs,
    w.nextZone,
    w.nextWeight,
    ...optionalFields(w),
  ],
  decode: (key, fields) => {
    const space = key.indexOf(' ')
    return {
      saved: 0,
      change: -1,
      pool: key.slice(0, space),
      id: key.slice(space + 1),
      zone: fields.text(),
      weight: fields.int(),
      state: fields.int() as WorkerState,
      token: fields.int(),
      principal: fields.text(),
      ttlMs: fields.int(),
      endMs: fields.int(),
      place: fields.int(),
      sinceMs: fields.int(),
      weightBefore: fields.int(),
      goneMs: fields.int(),
      nextZone: fields.text(),
      nextWeight: fields.int(),
      ...flagsOf(fields.more ? fields.int() : 0),
      meta: fields.more ? fields.text() : null,
    }
  },
}

function optionalFields({ disposed, massLoss, cordoned, crashed, late, meta }: Worker): readonly (number | string)[] {
  const bits =
    (disposed ? DISPOSED : 0) |
    (massLoss ? MASS_LOSS : 0) |
    (cordoned ? CORDONED : 0) |
    (crashed ? CRASHED : 0) |
    (late ? LATE : 0)
  if (meta !== null) return [bits, meta]
  return bits === 0 ? [] : [bits]
}

const flagsOf = (bits: number) => ({
  disposed: (bits & DISPOSED) !== 0,
  massLoss: (bits & MASS_LOSS) !== 0,
  cordoned: (bits & CORDONED) !== 0,
  crashed: (bits & CRASHED) !== 0,
  late: (bits & LATE) !== 0,
})

/** The pure rules of a partition group, which the workers of every language must apply alike. */

import { describe } from '@leasehold/protocol/core'
import { invalidArgument } from '../errors.js'
import type { HolderInfo } from '../types.js'

/** The most partitions, and the most workers: one read returns this many holders. */
export const GROUP_SIZE_MAX = 1_000

const POLL_MS_MIN = 500
const POLL_MS_PER_WORKER = 10

export interface GroupWorker {
  readonly token: number
  readonly count: number
}

const isCount = (count: unknown): count is number =>
  typeof count === 'number' && Number.isInteger(count) && count >= 1 && count <= GROUP_SIZE_MAX

/** Throws INVALID_ARGUMENT. */
export function checkCount(count: unknown): number {
  if (isCount(count)) return count
  throw invalidArgument(`count must be a whole number from 1 to ${GROUP_SIZE_MAX}, not ${describe(count)}`)
}

export const workerMetaOf = (count: number): string => JSON.stringify({ count })

/** The workers among the holders of `NAME/workers`, in the same order. Other holders get no share. */
export function workersOf(holders: readonly HolderInfo[]): GroupWorker[] {
  return holders.flatMap(({ token, state, meta }) => {
    const count = countIn(meta)
    return state === 'held' && isCount(count) ? [{ token, count }] : []
  })
}

function countIn(meta: string | null): unknown {
  try {
    return JSON.parse(meta ?? '{}').count
  } catch {
    return undefined
  }
}

/**
 * How many partitions the worker with this token should own. `workers` is oldest first, and only those with the count of
 * the oldest get any. A join never raises a share and a departure never lowers one, so no partition moves needlessly.
 */
export function shareOf(workers: readonly GroupWorker[], token: number): number {
  const active = workers.filter(({ count }) => count === workers[0]!.count)
  const rank = active.findIndex((worker) => worker.token === token)
  return rank < 0 ? 0 : Math.max(0, Math.ceil((active[0]!.count - rank) / active.length))
}

/** The time between a worker's reads, for a `roll` from 0 to 1. A whole group reads at most about 100 times a second. */
export const pollMs = (workers: number, roll: number): number =>
  Math.max(POLL_MS_MIN, workers * POLL_MS_PER_WORKER) * (0.75 + roll / 2)

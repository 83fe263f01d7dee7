/** Reads a pool, and what depends on it, without repeating the expensive reads on every poll. */
import type { Body } from '@leasehold/server/bodies'
import { useRef } from 'preact/hooks'
import { get, path } from '../../api/request.js'
import { type Poll, usePoll } from '../../api/use-poll.js'
import { type Pool, type Worker, workerCount } from './model.js'

/** A larger pool is polled less often, and its workers are read only if its counts have changed. */
const SMALL_POOL_MAX = 100
const LARGE_INTERVAL_MS = 5_000
/** Counts miss some changes, such as one worker recovering while another fails. */
const WORKERS_AGE_MS_MAX = 30_000
const UNCHANGED_INTERVAL_MS = 600_000

export interface PoolState {
  readonly pool: Pool
  readonly workers: readonly Worker[]
}

export function usePool(name: string): Poll<PoolState> {
  const last = useRef<{ summary: string; workers: readonly Worker[]; readAt: number } | null>(null)
  const isLarge = (last.current?.workers.length ?? 0) > SMALL_POOL_MAX
  const resource = path`pools/${name}`
  const load = async (signal: AbortSignal): Promise<PoolState> => {
    const pool = await get<Pool>(resource, signal)
    // The ages of crashes differ in every response.
    const summary = JSON.stringify({ ...pool, crashedWorkers: null })
    const known = last.current
    const readAt = performance.now()
    if (workerCount(pool) > SMALL_POOL_MAX && known?.summary === summary && readAt - known.readAt < WORKERS_AGE_MS_MAX)
      return { pool, workers: known.workers }
    const { workers } = await get<Body<'Workers'>>(`${resource}/workers`, signal)
    last.current = { summary, workers, readAt }
    return { pool, workers }
  }
  return usePoll(resource, { load, ...(isLarge && { intervalMs: LARGE_INTERVAL_MS }) })
}

/**
 * Reads `resource` again when `revision` or `page` changes. Until the response arrives, the previous one is returned.
 * `page` is appended to the URL.
 */
export function useRevision<T>(resource: string | null, revision: string, page = ''): Poll<T> {
  const poll = usePoll<T>(resource === null ? null : `${resource}${page} ${revision}`, {
    intervalMs: UNCHANGED_INTERVAL_MS,
    load: (signal) => get<T>(resource! + page, signal),
  })
  const last = useRef({ resource, poll })
  if (last.current.resource !== resource || poll.data !== undefined || poll.error !== undefined)
    last.current = { resource, poll }
  return last.current.poll
}

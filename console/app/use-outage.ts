/**
 * The outage that all pages share. Failed requests alone would not reveal it: the history is read without a quorum, and
 * with a long election timeout, other reads time out in the browser before the member gives the cause.
 */
import { createContext } from 'preact'
import { useEffect, useRef } from 'preact/hooks'
import type { ApiError } from '../api/request.js'
import { usePoll } from '../api/use-poll.js'
import { explainFailure, explainUnready, type Outage } from './outage.js'

/** Longer than a read's, because reads that wait for a quorum can occupy all the connections that a browser opens. */
const TIMEOUT_MS = 10_000

export const OutageContext = createContext<Outage | undefined>(undefined)

/** Any other response is ignored, because a proxy may not forward this path. */
async function readUnready(): Promise<Outage | undefined> {
  try {
    const response = await fetch('../readyz', { redirect: 'error', signal: AbortSignal.timeout(TIMEOUT_MS) })
    const problem = await response.json()
    return problem.code === 'NO_QUORUM' ? explainUnready(problem) : undefined
  } catch {
    return undefined
  }
}

/** Polls the member's readiness, which needs no credential. `failure` is the error of any other poll. */
export function useOutage(failure: ApiError | undefined): Outage | undefined {
  const unready = usePoll('readiness', { load: readUnready }).data
  return unready ?? (failure?.isTemporary ? explainFailure(failure) : undefined)
}

/** Calls `action` whenever `isActive` turns false. */
export function useEnd(isActive: boolean, action: () => void): void {
  const wasActive = useRef(isActive)
  useEffect(() => {
    if (wasActive.current && !isActive) action()
    wasActive.current = isActive
  }, [isActive])
}

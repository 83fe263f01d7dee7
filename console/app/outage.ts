/** Explains why pages cannot be updated, from the member's readiness or from a request that failed. */
import type { ApiError } from '../api/request.js'
import type { Anchor } from './runbook-anchors.js'

export interface Outage {
  /** A short sentence without its period. */
  readonly summary: string
  /** A clause that gives the cause. */
  readonly detail: string
  readonly runbook: Anchor
  /** Whether every read of the cluster's state fails, so that a page need not wait for its own. */
  readonly blocksReads: boolean
}

/**
 * Explains the `detail` of a 503 from `/readyz` or from a read. Undefined if reads may still work: a member whose disk is
 * nearly full is not ready, but its data is current.
 */
export function explainUnready(detail: string): Outage | undefined {
  const outage = (summary: string, runbook: Anchor, cause = detail): Outage => ({
    summary,
    detail: cause,
    runbook,
    blocksReads: true,
  })
  if (detail.includes('etcd is unavailable'))
    return outage('This member cannot use etcd', 'etcd-down', detail.replace(/^etcd is unavailable[^:]*: /, ''))
  // Only a member on etcd, which needs no quorum of members, continues with a colon.
  if (detail.startsWith('no leader is known:')) return outage('This member has no leader', 'no-leader')
  if (/^no leader is known|confirm with a quorum/.test(detail))
    return outage('This member has no quorum', 'no-leader', 'it cannot reach a majority, or an election is running')
  if (/^(?:starting|forming|joining)|is starting|waiting to be applied|disk has not finished|was removed/.test(detail))
    return outage('This member is not ready', 'member-not-ready')
  return undefined
}

const BY_CODE: Readonly<Record<string, readonly [summary: string, runbook: Anchor]>> = {
  AUDIT_CORRUPT: ["This member's history is damaged", 'history-damaged'],
  NO_QUORUM: ['This member is not ready', 'member-not-ready'],
  OLDER_MEMBER: ['An upgrade is incomplete', 'upgrade-incomplete'],
  OVERLOADED: ['This member is overloaded', 'overloaded'],
  SHUTTING_DOWN: ['This member is not ready', 'member-not-ready'],
  UNREACHABLE: ['The console cannot reach this member', 'member-down'],
}

export function explainFailure({ code, message }: Pick<ApiError, 'code' | 'message'>): Outage {
  const [summary, runbook] = BY_CODE[code] ?? ['A request failed', 'requests-failing']
  const unready = code === 'NO_QUORUM' ? explainUnready(message) : undefined
  return unready ?? { summary, detail: message, runbook, blocksReads: false }
}

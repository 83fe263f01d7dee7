/**
 * Handles Allocate, which decides the draws (prefetches of quota tokens) of several members together. The order
 * matters:
 *
 * 1. Refill every affected quota, using the outstanding counts from before this command.
 * 2. Apply all usage reports, so that spent tokens free bucket capacity and returned tokens are available.
 * 3. Divide the available tokens.
 */
import { type Allocate, type ClusterMs, type Draw, MICRO, type Reply, waitMs } from '@leasehold/protocol'
import type { DrawOutcome } from '../entry.js'
import { FairShare, type Share } from '../quotas/fair-share.js'
import type { Quota } from '../quotas/quota.js'
import { DONE } from '../replies.js'
import type { State } from '../state.js'

const RETRY_MS_MAX = 3_600_000

export function allocate(state: State, { draws, reserved, priorities = [] }: Allocate): Reply {
  const { quotas } = state
  const accepted = draws.filter((draw) => quotas.acceptDraw(draw))
  const touched = accepted.flatMap(({ reports, wants }): readonly { quota: string }[] => [...reports, ...wants])
  for (const { quota } of [...touched, ...reserved, ...priorities]) {
    const row = quotas.table.get(quota)
    if (row !== undefined) quotas.refill(row)
  }
  for (const { incarnation, reports } of accepted) {
    for (const { quota, allotmentId, spent, returned } of reports) {
      const open = quotas.allotment(incarnation, quota)
      if (open?.id === allotmentId) quotas.report(open, spent, returned)
    }
  }
  const fairShare = new FairShare(quotas)
  for (const draw of accepted) for (const want of draw.wants) fairShare.addWant(draw.member, want)
  for (const priority of priorities) fairShare.prioritize(priority)
  for (const one of reserved) fairShare.reserve(one)
  const shares = fairShare.shares(state.time.nowMs)
  let at = 0
  for (const draw of accepted) {
    const outcomes = draw.wants.map(({ quota }) => grant(state, draw, quota, shares[at++]!))
    state.drawn.push({ member: draw.member, incarnation: draw.incarnation, seq: draw.seq, outcomes })
  }
  return DONE
}

function grant(state: State, draw: Draw, name: string, share: Share): DrawOutcome {
  const { tokens, shortfall, left, contended } = share
  const { quotas, limits } = state
  const validMs = limits.quotaGrantMs
  const quota = quotas.get(name)
  if (quota === null || quota.spec.perKey) {
    const endMs = 0 as ClusterMs
    return {
      quota: name,
      version: 0,
      allotmentId: 0,
      granted: 0,
      drawn: 0,
      endMs,
      validMs,
      retryAfterMs: 0,
      available: 0,
    }
  }
  const chain = quotas.chain(quota)
  const allotment = tokens > 0 ? quotas.grant(chain, draw, tokens) : quotas.allotment(draw.incarnation, name)
  return {
    quota: name,
    version: quota.version,
    allotmentId: allotment?.id ?? 0,
    granted: tokens,
    drawn: allotment?.drawn ?? 0,
    endMs: (allotment?.endMs ?? 0) as ClusterMs,
    validMs,
    retryAfterMs: shortfall === 0 ? 0 : retryAfterMs(chain, shortfall),
    available: left,
    ...(contended && { contended }),
  }
}

/** The time until `tokens` tokens are available in the whole chain, assuming no other demand. */
function retryAfterMs(chain: readonly Quota[], tokens: number): number {
  let longest = 1
  for (const { buckets } of chain) {
    for (const bucket of buckets) longest = Math.max(longest, waitMs(bucket, bucket.rate, tokens * MICRO))
  }
  return Math.min(longest, RETRY_MS_MAX)
}

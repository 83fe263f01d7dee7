/** The response bodies of lease reads. Call these in the same step as the read, because they look up start times. */
import { type LeaseView, leaseInfoOf } from '@leasehold/protocol'
import type { AppliedState } from '../../replica/index.js'
import type { Body } from '../schemas/bodies.js'

const isoOf = (unixS: number): string => `${new Date(unixS * 1_000).toISOString().slice(0, -5)}Z`
const heldSince = (unixS: number) => (unixS === 0 ? {} : { heldSince: isoOf(unixS) })
const waitingSince = (unixS: number) => (unixS === 0 ? {} : { waitingSince: isoOf(unixS) })

export function leaseBody(state: AppliedState, view: LeaseView): Body<'Lease'> {
  const lease = leaseInfoOf(view)
  const holders = lease.holders.map((holder) => ({ ...holder, ...heldSince(state.heldSinceS(holder.token)) }))
  const since = holders[0]!.heldSince
  return {
    ...lease,
    holders,
    ...(since !== undefined && { heldSince: since }),
    ...waitingSince(state.waitingSinceS(view.name)),
  }
}

export function waitersBody(state: AppliedState, name: string, limit: number): Body<'Waiters'> {
  const { waiters, count } = state.waiters(name, limit)
  return { waiters: waiters.map(({ sinceS, ...waiter }) => ({ ...waiter, ...waitingSince(sinceS) })), count }
}

/** The response bodies of lease reads. Call these in the same step as the read, because they look up start times. */
import type { HolderView, LeaseView } from '@leasehold/protocol'
import type { AppliedState } from '../../../replica/index.js'
import type { Body } from '../schemas/bodies.js'

type Writable<T> = { -readonly [Key in keyof T]: T[Key] }

const isoOf = (unixS: number): string => `${new Date(unixS * 1_000).toISOString().slice(0, -'.000Z'.length)}Z`

/** Builds the body without object spreads, which would double the cost of a page. */
export function leaseBody(state: AppliedState, view: LeaseView): Body<'Lease'> {
  const { name, holder, token, ttlMs, remainingMs, waiters, meta, holderCount } = view
  const holders = [view, ...view.others].map((one) => holderBody(state, one))
  const body: Writable<Body<'Lease'>> = {
    name,
    holder,
    token,
    ttlMs,
    remainingMs,
    state: view.state,
    waiters,
    meta,
    holders,
    holderCount,
  }
  const { heldSince } = holders[0]!
  if (heldSince !== undefined) body.heldSince = heldSince
  const waitingSinceS = state.waitingSinceS(name)
  if (waitingSinceS > 0) body.waitingSince = isoOf(waitingSinceS)
  return body
}

function holderBody(applied: AppliedState, view: HolderView): Body<'Lease'>['holders'][number] {
  const { holder, token, slot, slots, ttlMs, remainingMs, state, meta } = view
  const body: Writable<Body<'Lease'>['holders'][number]> = {
    holder,
    token,
    slot,
    slots,
    ttlMs,
    remainingMs,
    state,
    meta,
  }
  const sinceS = applied.heldSinceS(token)
  if (sinceS > 0) body.heldSince = isoOf(sinceS)
  return body
}

export function waitersBody(state: AppliedState, name: string, limit: number): Body<'Waiters'> {
  const { waiters, count } = state.waiters(name, limit)
  return {
    waiters: waiters.map(({ sinceS, ...one }) => (sinceS > 0 ? { ...one, waitingSince: isoOf(sinceS) } : one)),
    count,
  }
}

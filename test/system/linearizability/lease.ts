/**
 * The sequential model of a lease, as clients see it: increasing fencing tokens, slots, a wait queue, transfer to a
 * named waiter, release, revocation and expiry. A grant may expire once its TTL has passed, but need not, because
 * cluster time stops while there is no leader. In a history without times it may expire at any point. A request and its
 * retries are one operation.
 *
 * The model allows whatever clients cannot observe, so a waiter may leave the queue at any time. A waiter that was
 * skipped must have left, so a later grant to it is a violation.
 */
import { type GrantTerms, type LeaseAction, NONE, parseLeaseAction, QUEUED } from './lease-operations.js'
import {
  afterExpiry,
  afterUncleanEnd,
  bindToken,
  CLOCK_RATE_MIN,
  DELAYED,
  describeState,
  earliestAfter,
  type Grant,
  INITIAL,
  type LeaseState,
  mayBeBusy,
  reveal,
  stateKey,
  UNKNOWN,
  UNKNOWN_GRANT,
  type Waiter,
  withHolder,
  without,
} from './lease-state.js'
import type { DecisionInterval, Model } from './model.js'
import { slotViolation } from './slot-rule.js'

const possible = (state: LeaseState | null): LeaseState[] => (state === null ? [] : [state])

/** The slot that a result gives its holder. An exclusive holder's result need not name it. */
const slotOf = ({ slot }: LeaseAction, { slots }: GrantTerms): number | null => slot ?? (slots === 1 ? 0 : null)

/** The state after a new grant that lasts at least `lastsMs`. Empty if its token is not higher than all before. */
function grant(
  state: LeaseState,
  action: LeaseAction,
  to: GrantTerms,
  lastsMs: number,
  interval: DecisionInterval,
): LeaseState[] {
  const token = action.output
  const highest = token ?? state.highest + 1
  if (highest <= state.highest) return []
  const holder: Grant = {
    slot: slotOf(action, to),
    slots: to.slots,
    token: token ?? UNKNOWN,
    tokenMin: token === null ? highest : 0,
    earliestEndMs: earliestAfter(interval, lastsMs),
    delayMs: to.delayMs,
    claimed: token !== null && !action.offered,
    offeredTo: null,
  }
  return possible(withHolder(state, holder, interval))
}

/** The states after the offer from a transfer reaches `waiter`. Empty if there is no offer for it. */
function acceptOffer(state: LeaseState, action: LeaseAction, waiter: GrantTerms, interval: DecisionInterval) {
  if (action.output === null) return []
  return bindToken(state, action.output).flatMap(([bound, offer]) => {
    if (offer.offeredTo === null || (waiter.holder !== null && offer.offeredTo !== waiter.holder)) return []
    const slot = slotOf(action, waiter) ?? offer.slot
    if (offer.slot !== null && slot !== offer.slot) return []
    // The offer's claim window starts no earlier than the transfer.
    const earliestEndMs = offer.earliestEndMs + action.durationMs * CLOCK_RATE_MIN
    const accepted = { ...offer, slot, slots: waiter.slots, earliestEndMs, delayMs: waiter.delayMs, offeredTo: null }
    return possible(withHolder(without(bound, offer), accepted, interval))
  })
}

function acquire(state: LeaseState, action: LeaseAction, interval: DecisionInterval): LeaseState[] {
  const { output, durationMs, waits, slots, priority } = action
  // "Held" is also the result for a waiter that times out, and for any acquire during a lock-delay.
  if (output === NONE) return mayBeBusy(state) ? [state] : []
  const states: LeaseState[] = []
  if (output === QUEUED || (output === null && action.ticket !== null)) {
    if (mayBeBusy(state)) states.push(enqueue(state, action))
    if (output === QUEUED) return states
  }
  if (output === null && slots > 1) return [...states, { ...state, mayHaveUnseen: true }]
  const offers = waits ? acceptOffer(state, action, action, interval) : []
  if (offers.length > 0 && slots === 1) return offers
  // A waiting acquire with an unknown outcome may have received an offer, whose claim window is unknown.
  const lastsMs = output === null && waits ? 0 : durationMs
  // A grant that bypasses the queue implies that all waiters had left, unless it outranks them and takes a free slot.
  const outranked = (waiter: Waiter): boolean => slots > 1 && waiter.priority < priority
  const known = waits && action.ticket === null ? state : { ...state, queue: state.queue.filter(outranked) }
  return [...states, ...offers, ...grant(known, action, action, lastsMs, interval)]
}

function enqueue(state: LeaseState, { ticket, priority, holder, ttlMs, delayMs, slots }: LeaseAction): LeaseState {
  const waiter: Waiter = { ticket: ticket!, priority, holder, ttlMs, delayMs, slots }
  const behind = state.queue.findIndex((other) => other.priority < priority)
  const at = behind === -1 ? state.queue.length : behind
  return { ...state, queue: state.queue.toSpliced(at, 0, waiter) }
}

/** Applies the result of a wait. */
function completeWait(state: LeaseState, action: LeaseAction, interval: DecisionInterval): LeaseState[] {
  const { output, ticket } = action
  if (output === NONE) return mayBeBusy(state) ? [state] : []
  const place = state.queue.findIndex((waiter) => waiter.ticket === ticket)
  const waiter = state.queue[place]
  if (waiter === undefined) return []
  if (output === null && waiter.slots > 1) return [{ ...state, mayHaveUnseen: true }]
  const offers = acceptOffer({ ...state, queue: state.queue.toSpliced(place, 1) }, action, waiter, interval)
  if (offers.length > 0 && waiter.slots === 1) return offers
  const lastsMs = output === null ? 0 : action.durationMs || waiter.ttlMs
  // The waiters ahead of this one must have left.
  return [...offers, ...grant({ ...state, queue: state.queue.slice(place + 1) }, action, waiter, lastsMs, interval)]
}

/** Applies a release or transfer that succeeded or has an unknown outcome. */
function releaseOrTransfer(state: LeaseState, action: LeaseAction, interval: DecisionInterval): LeaseState[] {
  const { f, token, to, output } = action
  const release = f === 'release' ? `${token}` : `${token}>${to}`
  const states = bindToken(state, token).map(([bound, ended]): LeaseState => {
    const { slot } = ended
    const rest = { ...without(bound, ended), lastReleases: { ...bound.lastReleases, [`${slot}`]: release } }
    if (f === 'release') return rest
    const highest = rest.highest + 1
    // The claim window is not known yet, so the offer may expire at any time.
    const offer = { ...UNKNOWN_GRANT, slot, tokenMin: highest, earliestEndMs: interval.fromMs, offeredTo: to }
    return { ...rest, highest, grants: [offer, ...rest.grants] }
  })
  return output !== null && Object.values(state.lastReleases).includes(release) ? [state] : states
}

/** Applies a revoke that succeeded or has an unknown outcome. Without a token, it ends all and returns the oldest. */
function revoke(state: LeaseState, { token, output }: LeaseAction, interval: DecisionInterval): LeaseState[] {
  const nowMs = earliestAfter(interval, 0)
  // Any of these grants may have expired before the revoke.
  const endAll = (from: LeaseState): LeaseState =>
    from.grants
      .filter((one) => one.token !== DELAYED)
      .reduce((next, one) => afterUncleanEnd(next, one, Math.min(nowMs, one.earliestEndMs)), from)
  const endOne = (live: number) => bindToken(state, live).map(([bound, one]) => afterUncleanEnd(bound, one, nowMs))
  if (token !== NONE) return output === null || output === token ? endOne(token) : []
  if (output === null) return [endAll(state)]
  const isOlder = (one: Grant): boolean => one.token !== UNKNOWN && one.token < output
  return endOne(output).flatMap((rest) => possible(afterExpiry(rest, isOlder, interval)).map(endAll))
}

function renew(state: LeaseState, { token, ttlMs }: LeaseAction, interval: DecisionInterval): LeaseState[] {
  return bindToken(state, token).flatMap(([bound, live]) => {
    const earliestEndMs = Math.max(live.earliestEndMs, earliestAfter(interval, ttlMs))
    const renewed = { ...live, earliestEndMs, claimed: true, offeredTo: null }
    return possible(withHolder(without(bound, live), renewed, interval))
  })
}

/** Applies a result that lists every live token. */
function observeAll(state: LeaseState, tokens: readonly number[], interval: DecisionInterval): LeaseState[] {
  let states = [state]
  for (const token of tokens) states = states.flatMap((one) => bindToken(one, token).map(([bound]) => bound))
  return states
    .flatMap((bound) => possible(afterExpiry(bound, ({ token }) => !tokens.includes(token), interval)))
    .filter(({ grants }) => slotViolation(grants.filter(({ token }) => token !== DELAYED)) === null)
}

function apply(state: LeaseState, action: LeaseAction, interval: DecisionInterval): LeaseState[] {
  const { f, token, output } = action
  if (f === 'acquire') return acquire(state, action, interval)
  if (f === 'await') return completeWait(state, action, interval)
  if (output === null && (f === 'get' || f === 'renew')) return [state]
  if (f === 'get' || (output === NONE && token === NONE)) return observeAll(state, action.tokens, interval)
  // A stale token always fails. If a live token fails, its grant must have expired.
  if (output === NONE) return possible(afterExpiry(state, (one) => one.token === token, interval))
  if (f === 'revoke') return revoke(state, action, interval)
  return f === 'renew' ? renew(state, action, interval) : releaseOrTransfer(state, action, interval)
}

function step(state: LeaseState, action: LeaseAction, interval: DecisionInterval): readonly LeaseState[] {
  const states = apply(state, action, interval)
  return action.output === null ? states : states.map((next) => action.tokens.reduce(reveal, next))
}

function describeRequest({ f, ttlMs, token, to, ticket, waits, slots }: LeaseAction): string {
  if (f === 'acquire')
    return `acquires for ${ttlMs} ms${slots > 1 ? ` with slots ${slots}` : ''}${waits ? ', waiting if necessary' : ''}`
  if (f === 'await') return `waits under ticket ${ticket}`
  if (f === 'get') return 'reads it'
  if (token === NONE) return 'revokes it'
  return `${f}s token ${token}${to === null ? '' : ` to ${to}`}`
}

function describe(action: LeaseAction): string {
  const { f, output, token, tokens, slot } = action
  const request = describeRequest(action)
  if (output === null) return `${request}, with unknown outcome`
  if (output === QUEUED) return `${request} and is queued under ticket ${action.ticket}`
  if (f === 'acquire' || f === 'await') {
    if (output === NONE) return `${request} and finds it held`
    return `${request} and gets token ${output}${slot === null ? '' : ` in slot ${slot}`}`
  }
  if (f === 'get') return output === NONE ? 'finds it free' : `finds it held under token ${tokens.join(' and ')}`
  if (output === NONE) return `${request} and finds it ${token === NONE ? 'free' : 'lost'}`
  return f === 'revoke' && output !== token ? `${request} from token ${output}` : request
}

export const lease: Model<LeaseState, LeaseAction> = {
  name: 'lease',
  functions: ['acquire', 'await', 'renew', 'release', 'transfer', 'revoke', 'get'],
  initial: INITIAL,
  parse: parseLeaseAction,
  step,
  // A renewal with an unknown outcome counts as a read: it can only extend the lease, and expiry may be late anyway.
  isReadOnly: ({ f, output }) => f === 'get' || output === NONE || (f === 'renew' && output === null),
  withUnknownOutcome: (action) => ({ ...action, output: null, slot: null }),
  key: stateKey,
  actionKey: ({ f, token, to, ttlMs, delayMs, holder, ticket, priority, waits, slots }) =>
    slots > 1 && ticket === null
      ? 'shared acquire'
      : JSON.stringify([f, token, to, ttlMs, delayMs, holder, ticket, priority, waits, slots]),
  describe,
  describeState,
}

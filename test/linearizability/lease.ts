/**
 * The sequential model of a lease, as clients see it: increasing fencing tokens, a wait queue, transfer to a named
 * waiter, release, revocation and expiry. A lease may expire once its TTL has passed, but need not, because cluster
 * time stops while there is no leader. In a history without times it may expire at any point. A request and its retries
 * are one operation.
 *
 * The model allows whatever clients cannot observe, so a waiter may leave the queue at any time. A waiter that was
 * skipped must have left, so a later grant to it is a violation.
 */
import { type GrantTerms, type LeaseAction, parseLeaseAction, QUEUED } from './lease-operations.js'
import type { DecisionInterval, Model } from './model.js'

/** The server's clock and the recording clock may each be off by 0.5%, in opposite directions. */
const CLOCK_RATE_MIN = 0.99
/** Allows for timestamps being rounded to whole milliseconds. */
const ROUNDING_MS = 2

/** A queued acquire. The ticket identifies it within the history only. */
interface Waiter extends GrantTerms {
  readonly ticket: string
  readonly priority: number
}

interface LeaseState {
  /** The current fencing token, `FREE`, or `UNKNOWN` if no operation has revealed it yet. */
  readonly token: number
  /** New tokens must exceed this one. An unknown token counts as its lowest possible value. */
  readonly highest: number
  /** If the lease is held, its earliest expiry. If it is free, the earliest time of the next grant. */
  readonly earliestEndMs: number
  /** The lock-delay of the current grant, or of the last one if that expired or was revoked. */
  readonly delayMs: number
  /** Whether the current grant is known to be claimed. Otherwise the lock-delay may not apply. */
  readonly claimed: boolean
  /** The recipient of a transfer, until the offer is seen to reach it. */
  readonly offeredTo: string | null
  /** The last release (`5`) or transfer (`5>name`). Repeating it succeeds again. */
  readonly lastRelease: string
  /** The known waiters, in order. Some may have left. */
  readonly queue: readonly Waiter[]
}
const FREE = 0
const UNKNOWN = -1

const earliestAfter = ({ fromMs }: DecisionInterval, ms: number): number => fromMs + ms * CLOCK_RATE_MIN - ROUNDING_MS

/** Whether the lease is free or may have expired by the end of the interval. */
const mayBeFree = (state: LeaseState, { untilMs }: DecisionInterval): boolean =>
  state.token === FREE || state.earliestEndMs <= untilMs

/** Whether a new grant is possible by the end of the interval, allowing for the lock-delay. */
function mayBeGranted(state: LeaseState, { untilMs }: DecisionInterval): boolean {
  if (state.token === FREE) return state.earliestEndMs <= untilMs
  return state.earliestEndMs + (state.claimed ? state.delayMs * CLOCK_RATE_MIN : 0) <= untilMs
}

const afterRelease = (state: LeaseState, lastRelease: string): LeaseState => ({
  ...state,
  token: FREE,
  earliestEndMs: Number.NEGATIVE_INFINITY,
  delayMs: 0,
  claimed: false,
  offeredTo: null,
  lastRelease,
})

/** The state after expiry or revocation at `endMs`, which starts the lock-delay. */
const afterUncleanEnd = (state: LeaseState, endMs: number): LeaseState => ({
  ...afterRelease(state, state.lastRelease),
  earliestEndMs: state.delayMs > 0 && state.claimed ? endMs + state.delayMs * CLOCK_RATE_MIN : Number.NEGATIVE_INFINITY,
  delayMs: state.delayMs,
})

const afterExpiry = (state: LeaseState): LeaseState =>
  state.token === FREE ? state : afterUncleanEnd(state, state.earliestEndMs)

/** Returns the state with `token` as the current token, or null if it cannot be the current one. */
function bindToken(state: LeaseState, token: number): LeaseState | null {
  if (state.token === token) return state
  if (state.token !== UNKNOWN || token < state.highest) return null
  return { ...state, token, highest: token }
}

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
  const { delayMs } = to
  const claimed = token !== null && !action.offered
  const earliestEndMs = earliestAfter(interval, lastsMs)
  const { lastRelease, queue } = state
  return [{ token: token ?? UNKNOWN, highest, earliestEndMs, delayMs, claimed, offeredTo: null, lastRelease, queue }]
}

/** The state after the offer from a transfer reaches `waiter`, or null if there is no offer for it. */
function acceptOffer(state: LeaseState, { output, durationMs }: LeaseAction, waiter: GrantTerms): LeaseState | null {
  const isFor = state.offeredTo !== null && (waiter.holder === null || state.offeredTo === waiter.holder)
  const live = isFor && output !== null && output > FREE ? bindToken(state, output) : null
  // The offer's claim window starts no earlier than the transfer.
  return (
    live && {
      ...live,
      earliestEndMs: live.earliestEndMs + durationMs * CLOCK_RATE_MIN,
      delayMs: waiter.delayMs,
      offeredTo: null,
    }
  )
}

function acquire(state: LeaseState, action: LeaseAction, interval: DecisionInterval): LeaseState[] {
  const { output, durationMs, waits } = action
  // "Held" is also the result for a waiter that times out, and for any acquire during a lock-delay.
  if (output === FREE) return state.token === FREE && state.delayMs === 0 ? [] : [state]
  const states: LeaseState[] = []
  if (output === QUEUED || (output === null && action.ticket !== null)) {
    if (state.token !== FREE || state.delayMs > 0) states.push(enqueue(state, action))
    if (output === QUEUED) return states
  }
  const offer = waits ? acceptOffer(state, action, action) : null
  if (offer !== null) return [offer]
  if (!mayBeGranted(state, interval)) return states
  // A waiting acquire with an unknown outcome may have received an offer, whose claim window is unknown.
  const lastsMs = output === null && waits ? 0 : durationMs
  // A grant that bypasses the queue implies that all waiters had left.
  const known = waits && action.ticket === null ? state : { ...state, queue: [] }
  return [...states, ...grant(known, action, action, lastsMs, interval)]
}

function enqueue(state: LeaseState, { ticket, priority, holder, ttlMs, delayMs }: LeaseAction): LeaseState {
  const waiter: Waiter = { ticket: ticket!, priority, holder, ttlMs, delayMs }
  const behind = state.queue.findIndex((other) => other.priority < priority)
  const at = behind === -1 ? state.queue.length : behind
  return { ...state, queue: state.queue.toSpliced(at, 0, waiter) }
}

/** Applies the result of a wait. */
function completeWait(state: LeaseState, action: LeaseAction, interval: DecisionInterval): LeaseState[] {
  const { output, ticket } = action
  if (output === FREE) return state.token === FREE && state.delayMs === 0 ? [] : [state]
  const place = state.queue.findIndex((waiter) => waiter.ticket === ticket)
  const waiter = state.queue[place]
  if (waiter === undefined) return []
  const offer = acceptOffer(state, action, waiter)
  if (offer !== null) return [{ ...offer, queue: offer.queue.toSpliced(place, 1) }]
  if (!mayBeGranted(state, interval)) return []
  const lastsMs = output === null ? 0 : action.durationMs || waiter.ttlMs
  // The waiters ahead of this one must have left.
  return grant({ ...state, queue: state.queue.slice(place + 1) }, action, waiter, lastsMs, interval)
}

/** Applies a release or transfer that succeeded or has an unknown outcome. */
function releaseOrTransfer(
  state: LeaseState,
  { f, token, to, output }: LeaseAction,
  interval: DecisionInterval,
): LeaseState[] {
  const lastRelease = f === 'release' ? `${token}` : `${token}>${to}`
  const live = bindToken(state, token)
  if (live === null) return output !== null && state.lastRelease === lastRelease ? [state] : []
  const free = afterRelease(live, lastRelease)
  if (f === 'release') return [free]
  // The claim window is not known yet, so the offer may expire at any time.
  return [{ ...free, token: UNKNOWN, highest: live.highest + 1, earliestEndMs: interval.fromMs, offeredTo: to }]
}

function revoke(state: LeaseState, { output }: LeaseAction, interval: DecisionInterval): LeaseState[] {
  if (output === FREE) return mayBeFree(state, interval) ? [afterExpiry(state)] : []
  const live = output === null ? (state.token === FREE ? null : state) : bindToken(state, output)
  return live === null ? [] : [afterUncleanEnd(live, earliestAfter(interval, 0))]
}

/** Applies a get, a renewal, or a failed release or transfer. Each reveals whether a token is the current one. */
function observeToken(state: LeaseState, action: LeaseAction, interval: DecisionInterval): LeaseState[] {
  if (action.output === null) return [state]
  const presented = action.f === 'get' ? action.output : action.token
  if (action.output === FREE) {
    // A stale token always fails. If the current token fails, the lease must have expired.
    const isStale = action.f !== 'get' && state.token !== FREE && state.token !== presented
    if (isStale) return [state]
    return mayBeFree(state, interval) ? [afterExpiry(state)] : []
  }
  const live = bindToken(state, presented)
  if (live === null) return []
  if (action.f === 'get') return [live]
  const earliestEndMs = Math.max(live.earliestEndMs, earliestAfter(interval, action.ttlMs))
  return [{ ...live, earliestEndMs, claimed: true, offeredTo: null }]
}

function step(state: LeaseState, action: LeaseAction, interval: DecisionInterval): readonly LeaseState[] {
  if (action.f === 'acquire') return acquire(state, action, interval)
  if (action.f === 'await') return completeWait(state, action, interval)
  if (action.f === 'revoke') return revoke(state, action, interval)
  const releases = (action.f === 'release' || action.f === 'transfer') && action.output !== FREE
  return releases ? releaseOrTransfer(state, action, interval) : observeToken(state, action, interval)
}

function describeRequest({ f, ttlMs, token, to, ticket, waits }: LeaseAction): string {
  if (f === 'acquire') return `acquires for ${ttlMs} ms${waits ? ', waiting if necessary' : ''}`
  if (f === 'await') return `waits under ticket ${ticket}`
  if (f === 'get') return 'reads it'
  if (f === 'revoke') return 'revokes it'
  return `${f}s token ${token}${to === null ? '' : ` to ${to}`}`
}

function describe(action: LeaseAction): string {
  const { f, output } = action
  if (output === null) return `${describeRequest(action)}, with unknown outcome`
  if (output === QUEUED) return `${describeRequest(action)} and is queued under ticket ${action.ticket}`
  if (f === 'acquire' || f === 'await')
    return `${describeRequest(action)} and ${output === FREE ? 'finds it held' : `gets token ${output}`}`
  if (f === 'get') return output === FREE ? 'finds it free' : `finds it held under token ${output}`
  if (f === 'revoke')
    return `${describeRequest(action)} ${output === FREE ? 'and finds it free' : `from token ${output}`}`
  return output === 1 ? describeRequest(action) : `${describeRequest(action)} and finds it lost`
}

function describeState({ token, highest, offeredTo, queue }: LeaseState): string {
  const waiting = queue.length === 0 ? '' : `, with ${queue.map(({ ticket }) => ticket).join(', ')} in its queue`
  if (token === FREE) return `${highest === 0 ? 'free' : `free after token ${highest}`}${waiting}`
  const offer = offeredTo === null ? '' : `, offered to ${offeredTo}`
  return `held under ${token === UNKNOWN ? `an unknown token from ${highest}` : `token ${token}`}${offer}${waiting}`
}

export const lease: Model<LeaseState, LeaseAction> = {
  name: 'lease',
  functions: ['acquire', 'await', 'renew', 'release', 'transfer', 'revoke', 'get'],
  initial: {
    token: FREE,
    highest: 0,
    earliestEndMs: Number.NEGATIVE_INFINITY,
    delayMs: 0,
    claimed: false,
    offeredTo: null,
    lastRelease: '',
    queue: [],
  },
  parse: parseLeaseAction,
  step,
  // A renewal with an unknown outcome counts as a read: it can only extend the lease, and expiry may be late anyway.
  isReadOnly: ({ f, output }) => f === 'get' || output === FREE || (f === 'renew' && output === null),
  withUnknownOutcome: (action) => ({ ...action, output: null }),
  key: ({ token, highest, earliestEndMs, delayMs, claimed, offeredTo, lastRelease, queue }) => {
    const rest =
      offeredTo === null && queue.length === 0 ? lastRelease : JSON.stringify([offeredTo, lastRelease, queue])
    return `${token} ${highest} ${earliestEndMs} ${delayMs} ${claimed} ${rest}`
  },
  actionKey: ({ f, token, to, ttlMs, delayMs, holder, ticket, priority, waits }) =>
    JSON.stringify([f, token, to, ttlMs, delayMs, holder, ticket, priority, waits]),
  describe,
  describeState,
}

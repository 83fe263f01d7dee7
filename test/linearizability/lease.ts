/**
 * The sequential model of a lease, as clients see it: increasing fencing tokens, a wait queue, transfer to a named
 * waiter, release, revocation and expiry. A lease may expire once its TTL has passed, but need not, because cluster
 * time stops while there is no leader. In a history without times it may expire at any point. A request and its retries
 * are one operation.
 *
 * The model allows whatever clients cannot observe, so a waiter may leave the queue at any time. A waiter that was
 * skipped must have left, so a later grant to it is a violation.
 */
import { type Holding, type LeaseAct, read, UNTOLD } from './lease-operations.js'
import type { Model, Moment } from './model.js'

/** The server's clock and the recording clock may each be off by 0.5%, in opposite directions. */
const RATE = 0.99
/** Allows for timestamps being rounded to whole milliseconds. */
const ROUNDING_MS = 2

/** A queued acquire. The ticket identifies it within the history only. */
interface Waiter extends Holding {
  readonly ticket: string
  readonly priority: number
}

interface LeaseState {
  /** The current fencing token, `FREE`, or `UNKNOWN` if no operation has revealed it yet. */
  readonly token: number
  /** New tokens must exceed this one. An unknown token counts as its lowest possible value. */
  readonly highest: number
  /** If the lease is held, its earliest expiry. If it is free, the earliest time of the next grant. */
  readonly endsFromMs: number
  /** The lock-delay of the current grant, or of the last one if that expired or was revoked. */
  readonly delayMs: number
  /** Whether the current grant is known to be claimed. Otherwise the lock-delay may not apply. */
  readonly claimed: boolean
  /** The recipient of a transfer, until the offer is seen to reach it. */
  readonly offeredTo: string | null
  /** The last release (`5`) or transfer (`5>name`). Repeating it succeeds again. */
  readonly last: string
  /** The known waiters, in order. Some may have left. */
  readonly queue: readonly Waiter[]
}
const FREE = 0
const UNKNOWN = -1

const added = ({ fromMs }: Moment, ms: number): number => fromMs + ms * RATE - ROUNDING_MS

/** Whether the lease is free or may have expired by the end of the interval. */
const mayBeFree = (state: LeaseState, { untilMs }: Moment): boolean =>
  state.token === FREE || state.endsFromMs <= untilMs

/** Whether a new grant is possible by the end of the interval, allowing for the lock-delay. */
function mayBeGranted(state: LeaseState, { untilMs }: Moment): boolean {
  if (state.token === FREE) return state.endsFromMs <= untilMs
  return state.endsFromMs + (state.claimed ? state.delayMs * RATE : 0) <= untilMs
}

const given = (state: LeaseState, last: string): LeaseState => ({
  ...state,
  token: FREE,
  endsFromMs: Number.NEGATIVE_INFINITY,
  delayMs: 0,
  claimed: false,
  offeredTo: null,
  last,
})

/** The state after expiry or revocation at `endMs`, which starts the lock-delay. */
const ended = (state: LeaseState, endMs: number): LeaseState => ({
  ...given(state, state.last),
  endsFromMs: state.delayMs > 0 && state.claimed ? endMs + state.delayMs * RATE : Number.NEGATIVE_INFINITY,
  delayMs: state.delayMs,
})

const expired = (state: LeaseState): LeaseState => (state.token === FREE ? state : ended(state, state.endsFromMs))

/** Returns the state with `token` as the current token, or null if it cannot be the current one. */
function bound(state: LeaseState, token: number): LeaseState | null {
  if (state.token === token) return state
  if (state.token !== UNKNOWN || token < state.highest) return null
  return { ...state, token, highest: token }
}

/** The state after a new grant that lasts at least `lastsMs`. Empty if its token is not higher than all before. */
function granted(state: LeaseState, act: LeaseAct, to: Holding, lastsMs: number, moment: Moment): LeaseState[] {
  const token = act.output
  const highest = token ?? state.highest + 1
  if (highest <= state.highest) return []
  const { delayMs } = to
  const claimed = token !== null && !act.offered
  const endsFromMs = added(moment, lastsMs)
  const { last, queue } = state
  return [{ token: token ?? UNKNOWN, highest, endsFromMs, delayMs, claimed, offeredTo: null, last, queue }]
}

/** The state after the offer from a transfer reaches `waiter`, or null if there is no offer for it. */
function accepted(state: LeaseState, { output, forMs }: LeaseAct, by: Holding): LeaseState | null {
  const isFor = state.offeredTo !== null && (by.holder === null || state.offeredTo === by.holder)
  const live = isFor && output !== null && output > FREE ? bound(state, output) : null
  // The offer's claim window starts no earlier than the transfer.
  return live && { ...live, endsFromMs: live.endsFromMs + forMs * RATE, delayMs: by.delayMs, offeredTo: null }
}

function acquire(state: LeaseState, act: LeaseAct, moment: Moment): LeaseState[] {
  const { output, forMs, waits } = act
  // "Held" is also the result for a waiter that times out, and for any acquire during a lock-delay.
  if (output === FREE) return state.token === FREE && state.delayMs === 0 ? [] : [state]
  const states: LeaseState[] = []
  if (output === UNTOLD || (output === null && act.ticket !== null)) {
    if (state.token !== FREE || state.delayMs > 0) states.push(enqueued(state, act))
    if (output === UNTOLD) return states
  }
  const offer = waits ? accepted(state, act, act) : null
  if (offer !== null) return [offer]
  if (!mayBeGranted(state, moment)) return states
  // A waiting acquire with an unknown outcome may have received an offer, whose claim window is unknown.
  const lastsMs = output === null && waits ? 0 : forMs
  // A grant that bypasses the queue implies that all waiters had left.
  const known = waits && act.ticket === null ? state : { ...state, queue: [] }
  return [...states, ...granted(known, act, act, lastsMs, moment)]
}

function enqueued(state: LeaseState, { ticket, priority, holder, ttlMs, delayMs }: LeaseAct): LeaseState {
  const waiter: Waiter = { ticket: ticket!, priority, holder, ttlMs, delayMs }
  const behind = state.queue.findIndex((other) => other.priority < priority)
  const at = behind === -1 ? state.queue.length : behind
  return { ...state, queue: state.queue.toSpliced(at, 0, waiter) }
}

/** Applies the result of a wait. */
function awaited(state: LeaseState, act: LeaseAct, moment: Moment): LeaseState[] {
  const { output, ticket } = act
  if (output === FREE) return state.token === FREE && state.delayMs === 0 ? [] : [state]
  const place = state.queue.findIndex((waiter) => waiter.ticket === ticket)
  const waiter = state.queue[place]
  if (waiter === undefined) return []
  const offer = accepted(state, act, waiter)
  if (offer !== null) return [{ ...offer, queue: offer.queue.toSpliced(place, 1) }]
  if (!mayBeGranted(state, moment)) return []
  const lastsMs = output === null ? 0 : act.forMs || waiter.ttlMs
  // The waiters ahead of this one must have left.
  return granted({ ...state, queue: state.queue.slice(place + 1) }, act, waiter, lastsMs, moment)
}

/** Applies a release or transfer that succeeded or has an unknown outcome. */
function give(state: LeaseState, { f, token, to, output }: LeaseAct, moment: Moment): LeaseState[] {
  const last = f === 'release' ? `${token}` : `${token}>${to}`
  const live = bound(state, token)
  if (live === null) return output !== null && state.last === last ? [state] : []
  const free = given(live, last)
  if (f === 'release') return [free]
  // The claim window is not known yet, so the offer may expire at any time.
  return [{ ...free, token: UNKNOWN, highest: live.highest + 1, endsFromMs: moment.fromMs, offeredTo: to }]
}

function revoke(state: LeaseState, { output }: LeaseAct, moment: Moment): LeaseState[] {
  if (output === FREE) return mayBeFree(state, moment) ? [expired(state)] : []
  const live = output === null ? (state.token === FREE ? null : state) : bound(state, output)
  return live === null ? [] : [ended(live, added(moment, 0))]
}

/** Applies a get, a renewal, or a failed release or transfer. Each reveals whether a token is the current one. */
function looked(state: LeaseState, act: LeaseAct, moment: Moment): LeaseState[] {
  if (act.output === null) return [state]
  const shown = act.f === 'get' ? act.output : act.token
  if (act.output === FREE) {
    // A stale token always fails. If the current token fails, the lease must have expired.
    const another = act.f !== 'get' && state.token !== FREE && state.token !== shown
    if (another) return [state]
    return mayBeFree(state, moment) ? [expired(state)] : []
  }
  const live = bound(state, shown)
  if (live === null) return []
  if (act.f === 'get') return [live]
  const endsFromMs = Math.max(live.endsFromMs, added(moment, act.ttlMs))
  return [{ ...live, endsFromMs, claimed: true, offeredTo: null }]
}

function step(state: LeaseState, act: LeaseAct, moment: Moment): readonly LeaseState[] {
  if (act.f === 'acquire') return acquire(state, act, moment)
  if (act.f === 'await') return awaited(state, act, moment)
  if (act.f === 'revoke') return revoke(state, act, moment)
  const gives = (act.f === 'release' || act.f === 'transfer') && act.output !== FREE
  return gives ? give(state, act, moment) : looked(state, act, moment)
}

function asked({ f, ttlMs, token, to, ticket, waits }: LeaseAct): string {
  if (f === 'acquire') return `acquires for ${ttlMs} ms${waits ? ', waiting if necessary' : ''}`
  if (f === 'await') return `waits under ticket ${ticket}`
  if (f === 'get') return 'reads it'
  if (f === 'revoke') return 'revokes it'
  return `${f}s token ${token}${to === null ? '' : ` to ${to}`}`
}

function describe(act: LeaseAct): string {
  const { f, output } = act
  if (output === null) return `${asked(act)}, with unknown outcome`
  if (output === UNTOLD) return `${asked(act)} and is queued under ticket ${act.ticket}`
  if (f === 'acquire' || f === 'await')
    return `${asked(act)} and ${output === FREE ? 'finds it held' : `gets token ${output}`}`
  if (f === 'get') return output === FREE ? 'finds it free' : `finds it held under token ${output}`
  if (f === 'revoke') return `${asked(act)} ${output === FREE ? 'and finds it free' : `from token ${output}`}`
  return output === 1 ? asked(act) : `${asked(act)} and finds it lost`
}

function describeState({ token, highest, offeredTo, queue }: LeaseState): string {
  const waiting = queue.length === 0 ? '' : `, with ${queue.map(({ ticket }) => ticket).join(', ')} in its queue`
  if (token === FREE) return `${highest === 0 ? 'free' : `free after token ${highest}`}${waiting}`
  const whose = offeredTo === null ? '' : `, offered to ${offeredTo}`
  return `held under ${token === UNKNOWN ? `an unknown token from ${highest}` : `token ${token}`}${whose}${waiting}`
}

export const lease: Model<LeaseState, LeaseAct> = {
  name: 'lease',
  functions: ['acquire', 'await', 'renew', 'release', 'transfer', 'revoke', 'get'],
  initial: {
    token: FREE,
    highest: 0,
    endsFromMs: Number.NEGATIVE_INFINITY,
    delayMs: 0,
    claimed: false,
    offeredTo: null,
    last: '',
    queue: [],
  },
  read,
  step,
  // A renewal with an unknown outcome counts as a read: it can only extend the lease, and expiry may be late anyway.
  observes: ({ f, output }) => f === 'get' || output === FREE || (f === 'renew' && output === null),
  forgotten: (act) => ({ ...act, output: null }),
  key: ({ token, highest, endsFromMs, delayMs, claimed, offeredTo, last, queue }) => {
    const rest = offeredTo === null && queue.length === 0 ? last : JSON.stringify([offeredTo, last, queue])
    return `${token} ${highest} ${endsFromMs} ${delayMs} ${claimed} ${rest}`
  },
  actKey: ({ f, token, to, ttlMs, delayMs, holder, ticket, priority, waits }) =>
    JSON.stringify([f, token, to, ttlMs, delayMs, holder, ticket, priority, waits]),
  describe,
  describeState,
}

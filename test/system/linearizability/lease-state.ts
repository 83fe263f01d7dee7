/**
 * The state of the lease model, and the changes to its holders. Expiry is lazy: a grant stays in the state past its TTL
 * until an operation shows that it is gone. Such a grant does not count toward the bound, so the search never has to
 * guess which of several has expired.
 */
import type { GrantTerms } from './lease-operations.js'
import type { DecisionInterval } from './model.js'
import { type SlotTerms, slotViolation, UNKNOWN_TERMS } from './slot-rule.js'

/** The server's clock and the recording clock may each be off by 0.5%, in opposite directions. */
export const CLOCK_RATE_MIN = 0.99
/** Allows for timestamps being rounded to whole milliseconds. */
const ROUNDING_MS = 2

/** The token of a grant that no operation has revealed yet. */
export const UNKNOWN = -1
/** The token of a grant that has ended, and keeps its slot for its lock-delay. */
export const DELAYED = 0

/** A grant, an offer or a lock-delay. */
export interface Grant extends SlotTerms {
  readonly token: number
  /** The lowest possible value of an unknown token. Otherwise 0. */
  readonly tokenMin: number
  readonly earliestEndMs: number
  readonly delayMs: number
  /** Whether the grant is known to be claimed. Otherwise the lock-delay may not apply. */
  readonly claimed: boolean
  /** The recipient of a transfer, until the offer is seen to reach it. */
  readonly offeredTo: string | null
}

/** A queued acquire. The ticket identifies it within the history only. */
export interface Waiter extends GrantTerms {
  readonly ticket: string
  readonly priority: number
}

/** A list of tokens, newest first. `highest` covers this one and the rest. */
interface TokenList {
  readonly token: number
  readonly highest: number
  readonly rest: TokenList | null
}

export interface LeaseState {
  readonly grants: readonly Grant[]
  /** New tokens must exceed this one. An unknown token counts as its lowest possible value. */
  readonly highest: number
  /** Whether a lock-delay may be running. Only an exclusive grant proves that none is. */
  readonly mayBeDelayed: boolean
  /**
   * Whether a shared acquire with an unknown outcome may hold the lease. One flag stands for any number of them, because
   * trying each subset would take exponential time. An exclusive grant clears it.
   */
  readonly mayHaveUnseen: boolean
  /** The last release (`5`) or transfer (`5>name`) in each slot. Repeating it succeeds again. */
  readonly lastReleases: Readonly<Record<string, string>>
  /** The known waiters, in order. Some may have left. */
  readonly queue: readonly Waiter[]
  /** The tokens that results have revealed. It follows from the operations placed, so the state's key omits it. */
  readonly revealed: TokenList | null
}

export const INITIAL: LeaseState = {
  grants: [],
  highest: 0,
  mayBeDelayed: false,
  mayHaveUnseen: false,
  lastReleases: {},
  queue: [],
  revealed: null,
}

/** A grant about which nothing is known. */
export const UNKNOWN_GRANT: Grant = {
  ...UNKNOWN_TERMS,
  token: UNKNOWN,
  tokenMin: 0,
  earliestEndMs: Number.NEGATIVE_INFINITY,
  delayMs: 0,
  claimed: false,
  offeredTo: null,
}

export const earliestAfter = ({ fromMs }: DecisionInterval, ms: number): number =>
  fromMs + ms * CLOCK_RATE_MIN - ROUNDING_MS

/** Whether anything may make an acquire fail or wait. Even with a free slot, an unseen waiter may be ahead of it. */
export const mayBeBusy = (state: LeaseState): boolean =>
  state.grants.length > 0 || state.mayBeDelayed || state.mayHaveUnseen

export const without = (state: LeaseState, grant: Grant): LeaseState => ({
  ...state,
  grants: state.grants.filter((other) => other !== grant),
})

/** Whether the grant and its lock-delay may be over by the end of the interval. */
const mayBeGone = ({ earliestEndMs, claimed, delayMs }: Grant, { untilMs }: DecisionInterval): boolean =>
  earliestEndMs + (claimed ? delayMs * CLOCK_RATE_MIN : 0) <= untilMs

/** Adds a holder and drops those that it proves gone. Returns null if it conflicts with those that cannot be gone. */
export function withHolder(state: LeaseState, grant: Grant, interval: DecisionInterval): LeaseState | null {
  const certain = [...state.grants.filter((other) => !mayBeGone(other, interval)), grant]
  if (slotViolation(certain) !== null) return null
  const remains = (other: Grant): boolean =>
    !mayBeGone(other, interval) || (other.token !== DELAYED && slotViolation([...certain, other]) === null)
  const shared = grant.slots > 1
  return {
    ...state,
    grants: [...state.grants.filter(remains), grant].sort((a, b) => a.token - b.token),
    highest: Math.max(state.highest, grant.token, grant.tokenMin),
    mayBeDelayed: shared && state.mayBeDelayed,
    mayHaveUnseen: shared && state.mayHaveUnseen,
  }
}

/** The state after `grant` expires or is revoked at `endMs`, which starts its lock-delay. */
export function afterUncleanEnd(state: LeaseState, grant: Grant, endMs: number): LeaseState {
  const rest = without(state, grant)
  if (grant.delayMs === 0) return rest
  const { slot, slots } = grant
  const delay = { ...UNKNOWN_GRANT, token: DELAYED, slot, slots, earliestEndMs: endMs + grant.delayMs * CLOCK_RATE_MIN }
  return { ...rest, mayBeDelayed: true, grants: grant.claimed ? [delay, ...rest.grants] : rest.grants }
}

/** The state after the matching grants have expired, or null if one of them cannot have. */
export function afterExpiry(
  state: LeaseState,
  matches: (grant: Grant) => boolean,
  { untilMs }: DecisionInterval,
): LeaseState | null {
  const expired = state.grants.filter((grant) => grant.token !== DELAYED && matches(grant))
  if (expired.some(({ earliestEndMs }) => earliestEndMs > untilMs)) return null
  return expired.reduce((next, grant) => afterUncleanEnd(next, grant, grant.earliestEndMs), state)
}

function wasRevealed({ revealed }: LeaseState, token: number): boolean {
  for (let node = revealed; node !== null && node.highest >= token; node = node.rest)
    if (node.token === token) return true
  return false
}

/** Records that a result has revealed `token`, so that no other grant can have it. */
export function reveal(state: LeaseState, token: number): LeaseState {
  if (wasRevealed(state, token)) return state
  const { revealed: rest } = state
  return { ...state, revealed: { token, highest: Math.max(token, rest?.highest ?? 0), rest } }
}

/** Each way in which `token` can be live: the state in which it is, and its grant there. */
export function bindToken(state: LeaseState, token: number): (readonly [LeaseState, Grant])[] {
  const known = state.grants.find((grant) => grant.token === token)
  if (known !== undefined) return [[state, known]]
  const candidates = state.grants.filter((grant) => grant.token === UNKNOWN && grant.tokenMin <= token)
  if (state.mayHaveUnseen) candidates.push(UNKNOWN_GRANT)
  if (candidates.length === 0 || wasRevealed(state, token)) return []
  return candidates.map((candidate) => {
    const grant = { ...candidate, token, tokenMin: 0 }
    const grants = [...without(state, candidate).grants, grant].sort((a, b) => a.token - b.token)
    return [{ ...state, grants, highest: Math.max(state.highest, token) }, grant]
  })
}

export function stateKey({ grants, highest, mayBeDelayed, mayHaveUnseen, lastReleases, queue }: LeaseState): string {
  let key = `${highest} ${mayBeDelayed} ${mayHaveUnseen} ${JSON.stringify(lastReleases)}`
  for (const { token, tokenMin, slot, slots, earliestEndMs, delayMs, claimed, offeredTo } of grants) {
    key += `;${token} ${tokenMin} ${slot} ${slots} ${earliestEndMs} ${delayMs} ${claimed}`
    if (offeredTo !== null) key += JSON.stringify(offeredTo)
  }
  return queue.length === 0 ? key : key + JSON.stringify(queue)
}

function describeGrant({ token, tokenMin, slot, slots, offeredTo }: Grant): string {
  const which = token === UNKNOWN ? `an unknown token from ${tokenMin}` : `token ${token}`
  const shared = slots > 1 && Number.isFinite(slots) ? ` (${slot === null ? '' : `slot ${slot}, `}slots ${slots})` : ''
  return `${which}${shared}${offeredTo === null ? '' : `, offered to ${offeredTo}`}`
}

export function describeState({ grants, highest, queue }: LeaseState): string {
  const waiting = queue.length === 0 ? '' : `, with ${queue.map(({ ticket }) => ticket).join(', ')} in its queue`
  const live = grants.filter(({ token }) => token !== DELAYED)
  if (live.length === 0) return `${highest === 0 ? 'free' : `free after token ${highest}`}${waiting}`
  return `held under ${live.map(describeGrant).join(' and ')}${waiting}`
}

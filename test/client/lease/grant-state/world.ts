/**
 * The state machine of a grant beside an abstract cluster, network and clock, and everything that can happen next. The
 * world keeps its own account of what happened, so that the invariants do not depend on the machine's view of it.
 */
import { grantState } from '@leasehold/client/internals'

const { hasWork, INITIAL, isWaitingForWork, isRenewable, mayTransfer, rejectsWork, step } = grantState
type State = grantState.GrantState
type Event = grantState.GrantEvent
type Request = 'release' | 'transfer'

/** These bounds make the states finite. The machine compares both counts only with 0. */
const OTHERS_MAX = 2
const QUEUED_TRANSFERS_MAX = 2

export interface World {
  readonly state: State
  readonly cluster: 'held' | 'expired' | 'revoked' | 'released' | 'transferred'
  /** The local validity has run out, whether or not the holder has noticed. */
  readonly isLate: boolean
  /** The request that the cluster has not seen yet, or the outcome that the holder has not. */
  readonly wire: Request | grantState.RequestEvent | null
  /** An attempt that the holder has stopped waiting for, and that the cluster may still execute. */
  readonly stray: Request | null
  /** The holder has given up its current handle, or a request has left for the cluster. */
  readonly gaveUp: boolean
  /** The application has accepted that the grant is freed under running work: all of it, or only the handover's caller. */
  readonly mayFreeUnder: 'nothing' | 'main' | 'all'
  /** The validity ran out under running work, before the holder gave up. */
  readonly lapsedUnderWork: boolean
  /** The client closed while a drain was still waiting for work. */
  readonly isLeftToExpire: boolean
  readonly hasReleaseFailed: boolean
  /** What the shell has done on the machine's effects. */
  readonly isNotified: boolean
  readonly isForgotten: boolean
}

/** One event, with the worlds around it. `effects` is empty for a change outside the holder. */
export interface Transition {
  readonly before: World
  readonly event: Event | null
  readonly effects: readonly grantState.Effect[]
  readonly after: World
}

export const START: World = {
  state: INITIAL,
  cluster: 'held',
  isLate: false,
  wire: null,
  stray: null,
  gaveUp: false,
  mayFreeUnder: 'nothing',
  lapsedUnderWork: false,
  isLeftToExpire: false,
  hasReleaseFailed: false,
  isNotified: false,
  isForgotten: false,
}

export const sentBy = (effects: Transition['effects']): Request | null =>
  effects.includes('sendRelease') ? 'release' : effects.includes('sendTransfer') ? 'transfer' : null

const freedBy = (request: Request) => (request === 'release' ? 'released' : 'transferred')

function* outsideChanges(w: World): Generator<[string, Partial<World>]> {
  const { state, cluster, wire, stray } = w
  const isHeld = cluster === 'held'
  if (!w.isLate && state.grant === 'valid')
    yield ['the validity runs out', { isLate: true, lapsedUnderWork: hasWork(state) && !w.gaveUp }]
  // A late reply extends a grant whose expiry nobody has noticed. The cluster held it throughout.
  if (w.isLate && isHeld && isRenewable(state)) yield ['a renewal succeeds', { isLate: false, lapsedUnderWork: false }]
  if (isHeld && w.isLate) yield ['the cluster expires it', { cluster: 'expired' }]
  if (isHeld) yield ['an operator revokes it', { cluster: 'revoked' }]
  if (isHeld && stray !== null) yield [`a stray ${stray} succeeds`, { cluster: freedBy(stray) }]
  if (wire === null) return
  if (typeof wire !== 'string') {
    if (wire.type === 'answered') yield ['the reply is lost', { wire: { type: 'failed', inDoubt: true } }]
    return
  }
  const reason = isHeld ? freedBy(wire) : cluster
  yield [`the cluster executes the ${wire}`, { cluster: reason, wire: { type: 'answered', reason } }]
  yield [`the ${wire} is rejected`, { wire: { type: 'failed', inDoubt: false } }]
  yield [`the ${wire} is delayed`, { wire: { type: 'failed', inDoubt: true }, stray: stray ?? wire }]
  if (wire === 'release' || !isHeld) return
  yield ['nobody waits', { wire: { type: 'refused', inDoubt: false } }]
  yield ['nobody waits for a retry', { wire: { type: 'refused', inDoubt: true }, stray: stray ?? wire }]
}

/** The calls that the shell lets through. It checks the clock first, so none follows an unnoticed expiry. */
function* holderEvents({ state, isForgotten }: World): Generator<grantState.HolderEvent> {
  const acceptsWork = state.handle === 'live' && !rejectsWork(state)
  const canTransfer = mayTransfer(state) && state.queuedTransfers < QUEUED_TRANSFERS_MAX
  const isInMain = state.main === 'running' || state.main === 'handingOver'
  if (acceptsWork && !isInMain) yield { type: 'mainStarted' }
  if (isInMain) yield { type: 'mainEnded' }
  if (acceptsWork && state.others < OTHERS_MAX) yield { type: 'otherStarted' }
  if (state.others > 0) yield { type: 'otherEnded' }
  yield { type: 'release' }
  if (canTransfer) yield { type: 'transfer' }
  for (const byMain of isInMain ? [false, true] : [false]) {
    yield { type: 'handover', request: 'release', byMain }
    if (canTransfer) yield { type: 'handover', request: 'transfer', byMain }
  }
  if (state.handover !== 'none') yield* [{ type: 'drainTimedOut' }, { type: 'handoverAborted' }] as const
  if (isForgotten) return
  const phases = {
    open: ['draining', 'releasing', 'closed'],
    draining: ['releasing'],
    releasing: ['closed'],
    closed: [],
  }
  for (const phase of phases[state.client]) yield { type: 'client', phase: phase as grantState.ClientPhase }
}

function* events(w: World): Generator<Event> {
  const { state, cluster, wire } = w
  const isDue = w.isLate && state.grant === 'valid'
  if (isDue) yield { type: 'lapsed', reason: 'expired' }
  if (!isDue || state.intent === 'release') yield* holderEvents(w)
  if (cluster !== 'held' && !w.isForgotten && state.client !== 'closed') yield { type: 'ended', reason: cluster }
  if (wire !== null && typeof wire !== 'string') yield wire
}

function mayFreeUnderAfter({ mayFreeUnder }: World, event: Event): World['mayFreeUnder'] {
  if (event.type === 'release' || event.type === 'transfer' || event.type === 'drainTimedOut') return 'all'
  if (mayFreeUnder === 'all') return mayFreeUnder
  if (event.type === 'handover' && event.byMain) return 'main'
  return event.type === 'handoverAborted' || event.type === 'mainEnded' ? 'nothing' : mayFreeUnder
}

function apply(before: World, event: Event): Transition {
  const effects: grantState.Effect[] = []
  const state = step(before.state, event, effects)
  const sent = sentBy(effects)
  const isClosed = state.client === 'closed'
  const isLeftToExpire =
    before.isLeftToExpire || (isClosed && event.type === 'client' && isWaitingForWork(before.state))
  const isKept = effects.includes('keep') && state.intent !== 'release'
  // The release with which `withLease()` ends is not the choice of the other work that a closed client left behind.
  const isOwnCall =
    event.type === 'transfer' || (event.type === 'release' && !(isLeftToExpire && state.main === 'ended'))
  const gaveUp = !isKept && (before.gaveUp || isOwnCall || (!isLeftToExpire && (sent !== null || state.queuedRelease)))
  const wire = event === before.wire ? null : before.wire
  const after: World = {
    ...before,
    // The machine compares generations only within one step.
    state: { ...state, generation: 0 },
    wire: sent === null ? wire : isClosed ? { type: 'failed', inDoubt: false } : sent,
    gaveUp,
    isLeftToExpire,
    mayFreeUnder: isKept ? 'nothing' : mayFreeUnderAfter(before, event),
    lapsedUnderWork: before.lapsedUnderWork || (isKept && before.isLate && hasWork(state)),
    hasReleaseFailed: before.hasReleaseFailed || (event.type === 'failed' && before.state.request === 'release'),
    isNotified: effects.includes('endHandle') || (before.isNotified && !effects.includes('keep')),
    isForgotten: (before.isForgotten && sent === null) || effects.includes('forget'),
  }
  return { before, event, effects, after }
}

/** Each possible transition, with its name. */
export function* transitionsFrom(before: World): Generator<[string, Transition]> {
  for (const [name, change] of outsideChanges(before))
    yield [name, { before, event: null, effects: [], after: { ...before, ...change } }]
  for (const event of events(before)) yield [Object.values(event).join(' '), apply(before, event)]
}

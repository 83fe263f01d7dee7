/** What must hold in every transition of a grant's state machine. */
import { grantState } from '@leasehold/client/internals'
import { sentBy, type Transition } from './world.js'

const { failureOfFinish, hasWork, isWaitingForWork, lossReasonOf } = grantState

const handoverEnd = ({ effects }: Transition) => effects.find((effect) => typeof effect !== 'string')

/** A closed client's requests fail without being sent. */
const reachesCluster = ({ effects, after }: Transition): boolean =>
  sentBy(effects) !== null && after.state.client !== 'closed'

export const INVARIANTS: Readonly<Record<string, (transition: Transition) => boolean>> = {
  'no handle is valid once the cluster may have given the grant to another holder, unless it was revoked': ({
    after,
  }) => after.state.handle !== 'live' || after.isLate || after.cluster === 'held' || after.cluster === 'revoked',
  'no handle is live while a request may end the grant': ({ after: { state, wire, stray } }) =>
    state.handle !== 'live' || (wire === null && stray === null),
  'at most one request is in flight': ({ before, event, effects }) =>
    sentBy(effects) === null || before.wire === null || before.wire === event,
  "the handle's listeners are notified once, and before a request is sent": ({ before, effects, after }) => {
    const at = effects.indexOf('endHandle')
    if (at >= 0 && before.isNotified && !effects.includes('keep')) return false
    return after.isNotified === (after.state.handle !== 'live') && sentBy(effects.slice(0, Math.max(0, at))) === null
  },
  'only the application frees the grant under running work': (transition) => {
    const { state, mayFreeUnder } = transition.after
    if (!reachesCluster(transition) || !hasWork(state) || state.grant === 'gone') return true
    return mayFreeUnder === 'all' || (mayFreeUnder === 'main' && state.others === 0)
  },
  'an expiry under running work is a loss by the time that the work ends': ({ event, after }) =>
    (event?.type !== 'mainEnded' && event?.type !== 'otherEnded') ||
    !after.lapsedUnderWork ||
    after.state.loss !== null,
  'a revocation that the holder learns of is a loss': ({ before, event, after }) =>
    !(event !== null && 'reason' in event && event.reason === 'revoked') ||
    before.state.grant === 'gone' ||
    after.state.loss !== null,
  'a loss has happened, and not after the holder gave up': ({ before, after }) => {
    const { loss } = after.state
    if (loss === before.state.loss) return true
    return loss === 'revoked' ? after.cluster === 'revoked' : loss === 'expired' && after.isLate && !after.gaveUp
  },
  'the loss is written once, and reported then if work is running': ({ before, effects, after }) => {
    const isNew = before.state.loss !== after.state.loss
    if (isNew && before.state.loss !== null) return false
    return effects.includes('reportLossUnderWork') === (isNew && hasWork(after.state))
  },
  'lease.lost is set once, and can change only to revoked': ({ before, effects, after }) => {
    const [was, is] = [lossReasonOf(before.state), lossReasonOf(after.state)]
    return was === null || is === was || is === 'revoked' || effects.includes('keep')
  },
  'finish() reports every loss that the release does not disprove, and invents no expiry': ({ after: { state } }) =>
    (['noReply', 'expired', 'revoked'] as const).every((reply) => {
      const failure = failureOfFinish(state, 0, reply)
      if (state.loss !== null) return failure === state.loss
      return reply === 'revoked' ? failure === 'revoked' : failure !== 'expired'
    }),
  'a handover counts as drained only if no work is left but its caller': (transition) => {
    const { state, mayFreeUnder } = transition.after
    return !handoverEnd(transition)?.drained || !hasWork(state) || (state.others === 0 && mayFreeUnder !== 'nothing')
  },
  'a handover that waits only for the main work has interrupted it': ({ before, effects, after }) => {
    const waitsForMain = ({ handover, others }: grantState.GrantState): boolean => handover !== 'none' && others === 0
    return effects.includes('interruptMain') === (waitsForMain(after.state) && !waitsForMain(before.state))
  },
  'a handover that ends with its work does not lose its recipient to close()': (transition) => {
    const { before, event, effects } = transition
    const isWorkEnd = event?.type === 'mainEnded' || event?.type === 'otherEnded'
    return !isWorkEnd || before.state.handover !== 'transfer' || sentBy(effects) !== 'release'
  },
  'the holder gets the grant back if every attempt to transfer it was refused': ({ before, event, effects, after }) =>
    event?.type !== 'refused' ||
    after.stray !== null ||
    after.state.transfers === 'inDoubt' ||
    before.state.grant === 'gone' ||
    sentBy(effects) === 'transfer' ||
    effects.includes('keep'),
  'close({ release }) frees the grant as soon as no work is left': ({ after: { state, hasReleaseFailed } }) =>
    state.client !== 'releasing' ||
    hasWork(state) ||
    state.grant !== 'valid' ||
    state.request !== 'none' ||
    hasReleaseFailed,
  'nothing waits without a cause': ({ before, effects, after: { state, wire } }) =>
    (wire !== null || (!state.queuedRelease && state.queuedTransfers === 0)) &&
    (hasWork(state) || !isWaitingForWork(state)) &&
    effects.includes('waitEnded') === (isWaitingForWork(before.state) && !isWaitingForWork(state)),
  'the client does not forget a live handle, a request or running work': ({ after: { state, isForgotten } }) =>
    !isForgotten || (state.handle !== 'live' && state.request === 'none' && !hasWork(state)),
}

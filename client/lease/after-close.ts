/**
 * `close()` ends a grant locally while the cluster still holds it for running work, and leaves it to expire if that work
 * does not stop. The work must still learn of a loss, because another holder may then overlap with it.
 */

import { LeaseLostError } from '../errors.js'
import type { Clocks } from '../time/clocks.js'
import { Alarm, type TimerWheel } from '../time/timer-wheel.js'
import type { ActiveWork } from './active-work.js'
import { type Grant, wasLost } from './grant.js'

interface Deps {
  readonly activeWork: ActiveWork
  readonly clocks: Clocks
  readonly wheel: TimerWheel
  readonly warn: (detail: string) => void
}

const expiryMessage = ({ info }: Grant): string =>
  `lease ${info.name} expired after close(), so another holder may overlap with its work. Stop the work on its signal, or await it before close()`

/** Keeps track of the validity of a grant that is about to end locally without a release. */
export function leaveToExpire(deps: Deps, grant: Grant | undefined): void {
  if (grant === undefined || grant.remainingMs() === 0) return
  grant.ending.abandoned = grant.clone()
  const expiry = new Alarm(() => {
    if (deps.activeWork.tasksOf(grant.info.token).size > 0) warnIfExpiredAfterClose(deps, grant)
  })
  deps.wheel.set(expiry, deps.clocks.monotonicMs() + grant.remainingMs() + 1)
}

/**
 * A holder that gives up its grant in time need not learn of the expiry. The release with which `withLease()` or `lead()`
 * ends does not count: other work may still be running.
 */
export function forgetExpiry({ activeWork }: Deps, { ending, info }: Grant): void {
  if (!ending.abandoned?.usable) return
  const runsMainWork = [...activeWork.tasksOf(info.token)].some(({ main }) => main !== null)
  if (runsMainWork || !ending.followsMainWork) ending.abandoned = null
}

export function lossAfterClose(grant: Grant): LeaseLostError | null {
  const { abandoned, standIn } = grant.ending
  if (standIn !== null && wasLost(standIn)) return standIn.lost
  if (abandoned === null || abandoned.usable) return null
  return new LeaseLostError(grant.info.name, grant.info.token, 'expired', 'yes', expiryMessage(grant))
}

/** Warns at most once. Call it only while work is running. */
export function warnIfExpiredAfterClose({ warn }: Deps, grant: Grant): void {
  const { ending } = grant
  ending.standIn?.remainingMs()
  const reason = lossAfterClose(grant)?.reason
  if (ending.warnedAfterClose || (reason !== 'expired' && reason !== 'unreachable')) return
  ending.warnedAfterClose = true
  warn(expiryMessage(grant))
}

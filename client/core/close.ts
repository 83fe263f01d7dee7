/**
 * The steps of `close()`. Invariant: with `release`, a lease is released when its work has stopped and never before,
 * also if its grant arrives while the client is closing.
 */

import { leaveToExpire, warnIfExpiredAfterClose } from '../lease/after-close.js'
import type { Grant } from '../lease/grant.js'
import { releaseGrant } from '../lease/release.js'
import { Timeout } from '../time/timer-wheel.js'
import type { Core } from './assemble.js'

/** The longest that close() waits for the cluster. */
const CLOSE_MS = 1_000
/** The longest that close() waits if it releases leases. Includes the wait for work under them to stop. */
const CLOSE_RELEASE_MS = 2_000

/** `closeFeatures` closes quotas and pools while the connection is still open. */
export async function closeCore(core: Core, release: boolean, closeFeatures: () => Promise<unknown>): Promise<void> {
  const { activeWork, calls, clocks, closing, connections, grants, streams, wheel } = core
  const releases = new Set<Promise<void>>()
  const releaseLater = (grant: Grant): void => {
    const released: Promise<void> = releaseAfterWork(core, grant).then(() => void releases.delete(released))
    releases.add(released)
  }
  // Failing one of these would leave behind a grant that the client could not release.
  const requests = (): Promise<void>[] => grants.requests(release ? ['transfer', 'join'] : ['transfer'])
  closing.abort()
  if (release) {
    grants.onAdded = releaseLater
    for (const grant of grants.held()) releaseLater(grant)
  }
  const releasing = release && releases.size + requests().length > 0

  // One timeout covers all steps.
  let late = false
  const timeout = new Timeout(() => {})
  const expired = new Promise<void>((resolve) => {
    timeout.due = () => {
      late = true
      resolve()
    }
  })
  wheel.start(timeout, releasing ? CLOSE_RELEASE_MS : CLOSE_MS)
  await closeFeatures()
  while (!late && requests().length > 0) await Promise.race([Promise.all(requests()), expired])
  // The caller of a call that has just ended may clean up a few microtasks later, as when it cancels an unclaimed offer.
  const cleanUp = (): Promise<void> => Promise.race([new Promise<void>((resolve) => clocks.soon(resolve)), expired])
  const hadCalls = calls.size > 0
  calls.close(false)
  if (hadCalls) await cleanUp()
  const hasCalls = (): boolean => (connections.open || releasing) && calls.size > 0
  const idle = (): Promise<void> => new Promise((resolve) => (calls.onIdle = resolve))
  // Without `release`, the only drains are those of handovers, which may still complete.
  const drains = (): Promise<void>[] => activeWork.drainingTokens().map((token) => activeWork.drainEnded(token))
  while (!late) {
    const pending = [...releases, ...drains()]
    if (pending.length === 0 && !hasCalls()) break
    calls.setWaiter(timeout, true)
    await Promise.race([pending.length > 0 ? Promise.all(pending) : idle(), expired])
    calls.setWaiter(timeout, false)
    await cleanUp()
  }
  calls.close(true)
  for (const token of activeWork.drainingTokens()) leaveToExpire(core, grants.get(token))
  activeWork.abandon()
  streams?.lost()
  await Promise.race([connections.close(), expired.then(() => connections.drop())])
  wheel.clear(timeout)
}

/** Ends the grant locally at once, which signals its work. A stand-in takes its place until that has stopped. Never rejects. */
function releaseAfterWork(core: Core, grant: Grant): Promise<void> {
  const { activeWork, grants } = core
  const { token, worker } = grant.info
  return new Promise((resolve) => {
    const done = (): void => resolve()
    grant.releasedByClose = grant.lossReason === null
    const standIn = grant.releasedByClose && activeWork.tasksOf(token).size > 0 ? grants.addStandIn(grant) : null
    const onEnd = (running: readonly unknown[]): void => {
      if (running.length > 0) done()
      else releaseGrant(core, grant, { timeoutMs: CLOSE_RELEASE_MS }, worker?.exit).then(done, done)
      // The check records an expiry that no timer has noticed, for `finish()` to report.
      if (standIn !== null && standIn.remainingMs() > 0) standIn.lose('released')
      if (running.length > 0) warnIfExpiredAfterClose(core, grant)
    }
    activeWork.drain(token, { onEnd })
    grant.lose('released')
    // That withdrew any renewal in flight.
    grant.renewer?.checkNow()
    activeWork.advance(token)
  })
}

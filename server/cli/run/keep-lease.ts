/** Releases the lease of a command that has exited. With `--at-least`, it then stays held for a fixed time. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Lease, LeaseholdError, LeaseLostError, NotTransferredError } from '@leasehold/client'
import type { CommandClient } from '@leasehold/client/internals'
import { LIMITS } from '@leasehold/protocol'
import { isGranted } from './is-granted.js'

/** The longest wait for the release, unless it reports a success. */
const RELEASE_MS_MAX = 2_000
/** A lease that would expire at most this much too late is left unchanged. */
const LATE_MS = 500
/** Timeout and poll interval while waiting for the successor's acquire to reach the queue. */
const QUEUED_MS = { max: 2_000, poll: 20 } as const

/**
 * Releases the lease with its outcome, and keeps it held for `keepMs` if that is positive. Returns false if the lease
 * had already been lost without this process noticing. `onFailure` receives the error if the release fails.
 */
export async function releaseLease(
  client: CommandClient,
  lease: Lease,
  keepMs: number,
  onFailure: (error: Error) => Promise<void>,
): Promise<boolean> {
  const keepUntilMs = performance.now() + keepMs
  try {
    return await client.releaseJob(lease, keepMs, RELEASE_MS_MAX)
  } catch (error) {
    if (keepMs > 0 && isUnsupported(error)) return keepByTransfer(client, lease, keepUntilMs - performance.now())
    await onFailure(error as Error)
    return true
  }
}

/** A member of 0.4.0 or older does not know `keepMs`. A newer one rejects it until the cluster is at format 6. */
const isUnsupported = (error: unknown): boolean =>
  error instanceof LeaseholdError && (error.code === 'INVALID_ARGUMENT' || error.code === 'UPGRADE_PENDING')

/**
 * Before format 6, arranges for the lease to expire in `restMs` or slightly later. If it would last longer, it is
 * transferred to a grant with exactly that TTL, which is never renewed. Returns false if the lease had already been lost.
 */
async function keepByTransfer(client: CommandClient, lease: Lease, restMs: number): Promise<boolean> {
  const { name, token, slots } = lease
  if (lease.remainingMs() <= restMs + LATE_MS) return isGranted(client, lease, QUEUED_MS.max).catch(() => true)
  // Use a unique holder name, because other waiters may share the current one.
  const holder = `${lease.holder.slice(0, LIMITS.nameBytesMax - 20)}/${token}`
  const ttl = Math.max(LIMITS.ttlMsMin, Math.ceil(restMs))
  let granted = false
  const claimed = client.acquire(name, { ttl, wait: QUEUED_MS.max, holder, slots }).then(
    () => {
      granted = true
    },
    () => undefined,
  )
  const untilMs = performance.now() + QUEUED_MS.max
  for (let current = lease; performance.now() < untilMs; await sleep(QUEUED_MS.poll)) {
    try {
      // If another slot was free, the successor got it without waiting.
      if (granted) return await current.release({ timeout: QUEUED_MS.max })
      await current.transfer(holder, { timeout: QUEUED_MS.max })
      await claimed
      return true
    } catch (error) {
      if (error instanceof LeaseLostError) return false
      // If the cluster is unreachable, the lease lasts for its current TTL.
      if (!(error instanceof NotTransferredError)) return true
      current = error.kept
    }
  }
  return true
}

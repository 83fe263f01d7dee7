/** Keeps a lease for a time that its holder does not live to see. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, type Lease, LeaseLostError, NotTransferredError } from '@leasehold/client'
import { LIMITS } from '@leasehold/protocol'

/** A lease that ends by itself so little too late is left as it is. */
const LATE_MS = 500
/** To stand in the queue takes a moment. */
const QUEUED_MS = { max: 2_000, look: 20 } as const

/**
 * Leaves the lease to end by itself, in `restMs` or a little later. Where its ttl would let it live on, it is handed to a
 * grant of just that length, which nobody renews. False where it had ended before.
 */
export async function keepFor(client: Client, lease: Lease, restMs: number): Promise<boolean> {
  const { name, token } = lease
  if (lease.remainingMs() <= restMs + LATE_MS) {
    const seen = await client.get(name, { timeout: QUEUED_MS.max }).catch(() => lease)
    return seen?.token === token
  }
  // A name of its own: others may wait under the holder's.
  const holder = `${lease.holder.slice(0, LIMITS.nameBytesMax - 20)}/${token}`
  const ttl = Math.max(LIMITS.ttlMsMin, Math.ceil(restMs))
  const claimed = client.acquire(name, { ttl, wait: QUEUED_MS.max, holder }).catch(() => null)
  const untilMs = performance.now() + QUEUED_MS.max
  for (let mine = lease; performance.now() < untilMs; await sleep(QUEUED_MS.look)) {
    try {
      await mine.transfer(holder, { timeout: QUEUED_MS.max })
      await claimed
      return true
    } catch (error) {
      if (error instanceof LeaseLostError) return false
      // Where nobody answers, its own ttl keeps it.
      if (!(error instanceof NotTransferredError)) return true
      mine = error.kept
    }
  }
  return true
}

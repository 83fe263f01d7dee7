/** The countdown of a lease between two polls. */

/** The countdown pauses here until the next poll, because the holder has probably renewed meanwhile. */
const FLOOR_MS = 1_000
/** A reading this old has missed at least two polls. */
const STALE_MS = 8_000

/** What to show `elapsedMs` after the server reported `remainingMs`. Null if that time has passed with no update. */
export function timeLeftMs(remainingMs: number, elapsedMs: number): number | null {
  if (elapsedMs > Math.max(remainingMs, STALE_MS)) return null
  return Math.max(remainingMs - elapsedMs, Math.min(remainingMs, FLOOR_MS))
}

/** The serving member's wall clock, estimated from `Date` headers, because the browser's clock may be wrong. */

/** A `Date` header is rounded down to a second and arrives late. One that is further behind means a clock change. */
const LAG_MAX_MS = 7_000

let offsetMs = Number.NEGATIVE_INFINITY

/** Each header is a lower bound, so the highest is the best estimate. */
export function observeServerDate(header: string | null): void {
  const observedMs = Date.parse(header ?? '') - performance.now()
  if (observedMs > offsetMs || observedMs < offsetMs - LAG_MAX_MS) offsetMs = observedMs
}

/** Unix time in milliseconds, up to about a second behind the member's. 0 before the first response. */
export const serverNow = (): number => Math.max(0, Math.floor(performance.now() + offsetMs))

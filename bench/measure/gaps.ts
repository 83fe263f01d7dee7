/** Computes how long a client went without an acknowledged write after a fault. */
import { setTimeout as sleep } from 'node:timers/promises'

/** Acknowledgments count as a recovery only this long after the fault, since earlier ones may precede the gap. */
const WATCH_MS_MIN = 1_000
const WATCH_MS_MAX = 30_000
/** How long to keep watching after the recovery, in case writes stop again. */
const RECOVERED_MS = 250

/** The longest interval between two acknowledgments that ends after `eventMs` and starts before `untilMs`. */
export function gapMs(acknowledgedMs: readonly number[], eventMs: number, untilMs: number): number {
  let longestMs = 0
  for (let i = 1; i < acknowledgedMs.length; i++) {
    const [fromMs, toMs] = [acknowledgedMs[i - 1]!, acknowledgedMs[i]!]
    if (toMs > eventMs && fromMs < untilMs) longestMs = Math.max(longestMs, toMs - fromMs)
  }
  // A client with no acknowledgment since the event is still waiting.
  const last = acknowledgedMs.at(-1) ?? eventMs
  return last < eventMs ? Math.max(longestMs, untilMs - last) : longestMs
}

/** Waits until every client writes again, and returns their gaps. Clients append their acknowledgments meanwhile. */
export async function measureWriteGaps(clients: readonly (readonly number[])[], faultMs: number): Promise<number[]> {
  const recovered = (acknowledgedMs: readonly number[]): boolean => acknowledgedMs.at(-1)! > faultMs + WATCH_MS_MIN
  while (!clients.every(recovered) && performance.now() < faultMs + WATCH_MS_MAX) await sleep(20)
  await sleep(RECOVERED_MS)
  const nowMs = performance.now()
  // The final entry ends a gap that is still open.
  return clients.map((acknowledgedMs) => gapMs([...acknowledgedMs, nowMs], faultMs, nowMs))
}

/** Computes how long a client went without an acknowledged write after a fault. */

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

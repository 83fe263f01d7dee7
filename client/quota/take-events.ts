/** Publishes a `leasehold:take` event for each take, wherever it is decided. Used only while there is a subscriber. */

import type { StatsRecorder } from '../stats/recorder.js'
import type { TakeEvent } from '../stats/types.js'

type Take = Pick<TakeEvent, 'method' | 'quota' | 'key' | 'tokens'>

/** Calls `run`, and publishes the event once its result is known. */
export function traceTake<T extends object>(stats: StatsRecorder, take: Take, run: () => T): T {
  return stats.trace(stats.takes, take, run, (result) => {
    const { ok, admitted, how, reason = 'empty' } = result as Record<string, unknown>
    return ok === false || admitted === false ? { outcome: 'denied', reason } : { how }
  })
}

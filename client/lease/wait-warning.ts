/** Warns of an acquire that waits while the cluster has no quorum. It throws nothing, so it would look like a busy lease. */

import type { RpcDeps } from '../rpc/call-options.js'
import type { SleepDeps } from '../time/sleep.js'

type Deps = RpcDeps & SleepDeps

const WARN_AFTER_MS = 10_000
const INTERVAL_MS = 60_000

/** When each client last warned. It may have many waiters. */
const warnedAtMs = new WeakMap<Deps['session'], number>()

/** Call it for each rejection. `sinceMs` is the time of the first since the cluster last queued the request. */
export function warnOfStalledWait(deps: Deps, name: string, sinceMs: number, detail: string): void {
  const nowMs = deps.clocks.monotonicMs()
  const quietUntilMs = (warnedAtMs.get(deps.session) ?? Number.NEGATIVE_INFINITY) + INTERVAL_MS
  if (nowMs < Math.max(sinceMs + WARN_AFTER_MS, quietUntilMs)) return
  warnedAtMs.set(deps.session, nowMs)
  deps.warn(`still trying to acquire ${name}: ${detail}`)
}

/** What the parts of one client share. Made once, by createClient; opens nothing. */

import type { Cancels } from '../lease/acquire-cancellation.js'
import type { ActiveWork } from '../lease/active-work.js'
import type { ExpiryPoller } from '../lease/expiry-poller.js'
import type { GrantTable } from '../lease/grant-table.js'
import type { RevocationTracker } from '../lease/revocation-tracker.js'
import type { PoolFeed } from '../pool/frame-router.js'
import type { PendingCalls } from '../rpc/pending-calls.js'
import type { RetryController } from '../rpc/retry-controller.js'
import type { Session } from '../rpc/session.js'
import type { StatsRecorder } from '../stats/recorder.js'
import type { ClockRateMonitor } from '../time/clock-rate-monitor.js'
import type { Clocks, Timeline } from '../time/clocks.js'
import type { DeadlineWheel } from '../time/timer-wheel.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import type { Watches } from '../watch/watch-registry.js'

export interface Core {
  readonly name: string
  readonly holder: string
  readonly drift: number
  readonly timeoutMs: number
  /** Whether anything may be answered from a cache. */
  readonly cache: boolean
  readonly clocks: Clocks
  readonly timeline: Timeline
  readonly wheel: DeadlineWheel
  readonly lookout: ExpiryPoller
  readonly pace: ClockRateMonitor
  readonly session: Session
  readonly contact: ConnectionManager
  readonly thrift: RetryController
  readonly journal: StatsRecorder
  readonly calls: PendingCalls
  readonly cancels: Cancels
  readonly grants: GrantTable
  readonly atWork: ActiveWork
  readonly heed: RevocationTracker
  readonly watches: Watches
  readonly pools: PoolFeed
  /** Connections that were opened so far: what a member remembers of one, no other knows. */
  readonly connections: { opened: number }
  /** Fires when the client is closed. */
  readonly closing: AbortController
  /** Options that were passed in, and that do not exist: told of once each. */
  readonly strange: Set<string>
  /** Tells an operator what nobody else is told. */
  readonly warn: (detail: string) => void
  /** The same client as it was at its beginning: a session of its own, and no cluster that it belongs to. */
  readonly anew: () => Core
}

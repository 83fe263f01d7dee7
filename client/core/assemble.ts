/** Puts the parts of a client together. The one place that knows them all; opens nothing and starts no timer. */

import { type Hello, type LossReason, OP, type Push, type TimeFields } from '@leasehold/protocol'
import type { LeaseholdError } from '../errors.js'
import { Cancels } from '../lease/acquire-cancellation.js'
import { ActiveWork } from '../lease/active-work.js'
import { ExpiryPoller } from '../lease/expiry-poller.js'
import { GrantTable } from '../lease/grant-table.js'
import { RevocationTracker } from '../lease/revocation-tracker.js'
import { PoolFeed } from '../pool/frame-router.js'
import { PendingCalls } from '../rpc/pending-calls.js'
import { ask } from '../rpc/request.js'
import { RetryController } from '../rpc/retry-controller.js'
import { Session } from '../rpc/session.js'
import { StatsRecorder } from '../stats/recorder.js'
import { ClockRateMonitor } from '../time/clock-rate-monitor.js'
import { Timeline } from '../time/clocks.js'
import { DeadlineWheel } from '../time/timer-wheel.js'
import { AuthRetryWindow } from '../transport/auth-retry-window.js'
import { ConnectionManager, type ContactOwner } from '../transport/connection-manager.js'
import { Endpoints, seedOf } from '../transport/endpoints.js'
import { Watches } from '../watch/watch-registry.js'
import type { Config } from './config.js'
import type { Core } from './context.js'
import type { World } from './environment.js'

/** `journal`: of the client, where it has one already. */
export function assemble(config: Config, world: World, journal = new StatsRecorder(config.name, world)): Core {
  const { clocks } = world
  const { attemptMs, criticality } = config
  const timeline = new Timeline(clocks)
  const wheel = new DeadlineWheel(clocks)
  const lookout = new ExpiryPoller(clocks, timeline)
  const warn = (detail: string) => world.warn?.(detail)
  const pace = new ClockRateMonitor(timeline, config.drift, warn)
  const session = new Session(world.randomBytes(16), timeline)
  const grants = new GrantTable()
  const watches = new Watches()
  const heed = new RevocationTracker(() => core)
  const pools = new PoolFeed(warn)
  const connections = { opened: 0 }
  const rebuffs = new AuthRetryWindow(clocks, config.renewable)
  const owner: ContactOwner = {
    opened(welcome) {
      connections.opened++
      rebuffs.welcomed()
      session.greeted(welcome.clusterId)
      session.learn(welcome.clusterMs)
      pace.told(welcome.clusterMs)
      calls.opened()
      cancels.opened()
      heed.opened()
    },
    replies: (replies) => calls.replies(replies),
    pushes: (pushes) => hear(core, pushes),
    published: (frame) => pools.published(frame),
    lost() {
      calls.lost()
      watches.lost()
      if (heed.any) contact.want()
    },
    stayed: () => calls.opened(),
    wanted: () => calls.size > 0 || calls.listening || heed.any,
    listening: () => calls.listening || heed.any || pools.any,
    idle: () => calls.idle && !heed.any,
    refused: (code, detail) => calls.refused(code, detail, rebuffs.mayPass(code)),
    clusterId: () => session.clusterId,
  }
  const hello = () => helloOf(config, session)
  const endpoints = new Endpoints(config.endpoints, session.seed ^ seedOf(config.name))
  const contact = new ConnectionManager({ world, endpoints, seed: session.seed, hello, owner, journal })
  const thrift = new RetryController(session.seed, config.retries)
  const calls = new PendingCalls({
    clocks,
    timeline,
    wheel,
    session,
    contact,
    thrift,
    journal,
    attemptMs,
    criticality,
    askTime: () => askTime(),
  })
  const cancels = new Cancels({ clocks, timeline, session, calls })
  const core: Core = {
    name: config.name,
    drift: config.drift,
    timeoutMs: config.timeoutMs,
    cache: config.cache,
    holder: config.holder ?? `${config.name.slice(0, 246)}-${session.id.slice(0, 8)}`,
    clocks,
    timeline,
    wheel,
    lookout,
    pace,
    session,
    contact,
    thrift,
    journal,
    calls,
    cancels,
    grants,
    heed,
    watches,
    pools,
    connections,
    atWork: new ActiveWork(),
    closing: new AbortController(),
    strange: new Set(),
    warn,
    anew: () => assemble(config, world, journal),
  }
  const askTime = timeAsker(core)
  return core
}

/** Asks for the cluster time, once at a time. */
function timeAsker(core: Core): () => void {
  let asking = false
  const read = (_: number, fields: readonly unknown[]) => core.session.learn((fields as TimeFields)[0])
  const done = (error: LeaseholdError | null) => {
    asking = false
    core.calls.timed(error)
  }
  return () => {
    if (asking) return
    asking = true
    ask(core, { op: OP.time, body: () => [], read, holds: false }, { timeoutMs: core.timeoutMs }).then(
      () => done(null),
      done,
    )
  }
}

function helloOf({ name, credential }: Config, { id, lowest }: Session): Hello {
  return { clientName: name, sessionId: id, lowestUnanswered: lowest, credential: credential() }
}

function hear({ grants, contact, watches }: Core, pushes: readonly Push[]): void {
  for (const push of pushes) {
    if (push[0] === 'ended') grants.ended(push[1], push[2], push[3] as LossReason)
    else if (push[0] === 'away') contact.leave(push[3], push[2])
    else watches.push(push)
  }
}

/**
 * Runs the bootstrap protocol over short-lived connections: queries all members in rounds, and writes the directory
 * once the protocol has decided. It answers `formed` only after that write is durable.
 */
import { memberOf, type PeerId } from '@leasehold/protocol'
import type { PeerListener, QueryHandler } from '../peer-listener.js'
import { type ClusterFacts, parseQuery, serializeAnswer } from './messages.js'
import { BootstrapProtocol, type Decision, type Poll } from './protocol.js'
import { dialQuery, toAnswer } from './query-peer.js'

export interface BootstrapClusterOptions {
  /** Opened here if necessary. It stays open, and answers later queries with the result of the bootstrap. */
  readonly peerListener: PeerListener
  readonly self: PeerId
  /** Peer addresses by member id, including this member's. */
  readonly members: ReadonlyMap<string, string>
  /** Called only on the founder. Returns a new cluster id and the first entry for a configuration of these peers. */
  readonly createCluster: (peers: readonly PeerId[]) => { readonly clusterId: string; readonly founding: Uint8Array }
  /** Makes the directory durable with these facts. */
  readonly write: (facts: ClusterFacts) => Promise<void>
  /** Called after each undecided round, with a human-readable description of what it is waiting for. */
  readonly onWaiting?: (what: string) => void
  readonly signal?: AbortSignal
  /** False: it only joins an existing cluster. Default: true. */
  readonly mayBootstrap?: boolean
}

/** Waiting is not logged for this long, because the members of a new cluster usually start one after the other. */
const QUIET_MS = 2_000

/**
 * Resolves with the cluster's facts once the directory is durable. Waits indefinitely for unreachable members or, if a
 * cluster exists without this directory, to be added. Rejects with the signal's reason, or if `write` fails.
 */
export async function bootstrapCluster(options: BootstrapClusterOptions): Promise<ClusterFacts> {
  const { peerListener, self, members, createCluster, write, signal, mayBootstrap = true } = options
  signal?.throwIfAborted()
  const address = members.get(memberOf(self))
  const protocol = new BootstrapProtocol({ self, members: [...members.keys()], mayBootstrap, address })
  peerListener.onQuery = (query) => serializeAnswer(protocol.onQuery(parseQuery(query)))
  await peerListener.open()
  peerListener.keepAlive(true)
  const { clock, limits } = peerListener
  let listenUntilMs = clock.monotonicMs() + (members.size === 1 ? limits.bootstrapListenMs : limits.listedListenMs)
  const stopObserving = peerListener.observeHellos((hello) => {
    protocol.onHello(hello)
    // A listed member's name may answer as empty at a new address while its old process still dials.
    if (memberOf(hello.to) === memberOf(self)) listenUntilMs = clock.monotonicMs() + limits.bootstrapListenMs
  })
  const decision = await decide(options, protocol, () => clock.monotonicMs() < listenUntilMs).finally(() => {
    stopObserving()
    peerListener.keepAlive(false)
  })
  const facts = decision.kind === 'join' ? decision.facts : { ...createCluster(decision.peers), names: decision.peers }
  await write(facts)
  protocol.onDurable(facts)
  peerListener.telemetry.log('info', 'directory formed', {
    clusterId: facts.clusterId,
    peer: self,
    founder: decision.kind === 'found',
  })
  return facts
}

async function decide(
  options: BootstrapClusterOptions,
  protocol: BootstrapProtocol,
  isListening: () => boolean,
): Promise<Decision> {
  const { peerListener, self, members, onWaiting, signal } = options
  const { clock, limits } = peerListener
  const startMs = clock.monotonicMs()
  while (true) {
    const listening = isListening()
    await runRound(options, protocol, listening)
    signal?.throwIfAborted()
    if (protocol.decision !== null) return protocol.decision
    onWaiting?.(describeWait(protocol, members))
    if (protocol.isExcluded || (!listening && clock.monotonicMs() - startMs > QUIET_MS)) {
      const reason = protocol.waitingFor
      peerListener.warnings.warn('waiting to form', reason, { peer: self, reason })
    }
    await sleep(peerListener, protocol.isExcluded ? limits.excludedRoundMs : limits.bootstrapRoundMs, signal)
  }
}

function describeWait(protocol: BootstrapProtocol, members: ReadonlyMap<string, string>): string {
  const { missing, waitingFor, isExcluded } = protocol
  if (missing.length === 0 && (isExcluded || members.size === 1)) return waitingFor
  if (missing.length === 0) return 'all members have answered; listening for an existing cluster'
  const places = missing.map((member) => `${member} at ${members.get(member)}`)
  return `waiting for ${places.join(' and ')}: ${waitingFor}`
}

/** The query handler of a bootstrapped member. `facts` is called for each query, because configurations change. */
export function bootstrappedQueryHandler(peer: PeerId, facts: () => ClusterFacts): QueryHandler {
  return (query) => {
    parseQuery(query)
    return serializeAnswer({ kind: 'formed', peer, facts: facts() })
  }
}

/** Queries every other member once. Resolves when all have answered or failed, on a decision, or on abort. */
function runRound(
  { peerListener, members, signal }: BootstrapClusterOptions,
  protocol: BootstrapProtocol,
  listening: boolean,
): Promise<void> {
  return new Promise((resolve) => {
    const open = new Map<Poll, () => void>()
    const finish = (): void => {
      for (const stop of open.values()) stop()
      open.clear()
      signal?.removeEventListener('abort', finish)
      resolve()
    }
    signal?.addEventListener('abort', finish)
    for (const poll of protocol.startRound(listening)) {
      const { to: member, query } = poll
      const stop = dialQuery(peerListener, { address: members.get(member)!, member, query }, (outcome) => {
        open.delete(poll)
        const answer = toAnswer(outcome)
        if (answer instanceof Error) protocol.onQueryFailed(poll, answer.message)
        else protocol.onAnswer(poll, answer)
        if (open.size === 0 || protocol.decision !== null) finish()
      })
      open.set(poll, stop)
    }
    if (open.size === 0) finish()
  })
}

/** Rejects with the signal's reason if it aborts. */
function sleep({ clock }: PeerListener, ms: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    const aborted = (): void => {
      cancelTimer()
      reject(signal!.reason)
    }
    const cancelTimer = clock.after(ms, () => {
      signal?.removeEventListener('abort', aborted)
      resolve()
    })
    signal?.addEventListener('abort', aborted, { once: true })
  })
}

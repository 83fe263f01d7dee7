/**
 * Runs the bootstrap protocol over short-lived connections: queries all members in rounds, and writes the directory
 * once the protocol has decided. It answers `formed` only after that write is durable.
 */
import { memberOf, type PeerId } from '@leasehold/protocol'
import { parseAddress } from '../address.js'
import { dial } from '../dial.js'
import type { Greeting, Versions } from '../handshake.js'
import type { AnswerAsk, PeerListener } from '../peer-listener.js'
import { answerFields, answerOf, askOf, type Facts } from './messages.js'
import { type Decision, Forming, type Poll } from './protocol.js'

export interface FormClusterOptions {
  /** Opened here if necessary. It stays open, and answers later queries with the result of the bootstrap. */
  readonly door: PeerListener
  readonly self: PeerId
  /** Peer addresses by member id, including this member's. */
  readonly members: ReadonlyMap<string, string>
  /** Called only on the founder. Returns a new cluster id and the first entry for a configuration of these peers. */
  readonly found: (peers: readonly PeerId[]) => { readonly clusterId: string; readonly founding: Uint8Array }
  /** Makes the directory durable with these facts. */
  readonly write: (facts: Facts) => Promise<void>
  /** Called after each undecided round, with a human-readable description of what it is waiting for. */
  readonly waiting?: (what: string) => void
  readonly signal?: AbortSignal
  readonly versions?: Versions
  /** False: it only joins an existing cluster. Default: true. */
  readonly mayBootstrap?: boolean
}

/** Waiting is not logged for this long, because the members of a new cluster usually start one after the other. */
const QUIET_MS = 2_000

/**
 * Resolves with the cluster's facts once the directory is durable. Waits indefinitely for unreachable members or, if a
 * cluster exists without this directory, to be added. Rejects with the signal's reason, or if `write` fails.
 */
export async function formCluster(options: FormClusterOptions): Promise<Facts> {
  const { door, self, members, found, write, signal, versions, mayBootstrap = true } = options
  signal?.throwIfAborted()
  const address = members.get(memberOf(self))
  const forming = new Forming({
    self,
    members: [...members.keys()],
    mayBootstrap,
    ...(address !== undefined && { address }),
    ...(versions !== undefined && { versions }),
  })
  door.answerAsk = (ask) => answerFields(forming.asked(askOf(ask)))
  await door.open()
  door.keepAlive(true)
  const { clock, limits } = door
  let listenUntilMs = clock.monotonicMs() + (members.size === 1 ? limits.bootstrapListenMs : limits.listedListenMs)
  const stopObserving = door.observeHellos((hello) => {
    forming.dialed(hello)
    // A listed member's name may answer as empty at a new address while its old process still dials.
    if (memberOf(hello.to) === memberOf(self)) listenUntilMs = clock.monotonicMs() + limits.bootstrapListenMs
  })
  const decision = await decide(options, forming, () => clock.monotonicMs() < listenUntilMs).finally(() => {
    stopObserving()
    door.keepAlive(false)
  })
  const facts = decision.kind === 'join' ? decision.facts : { ...found(decision.peers), names: decision.peers }
  await write(facts)
  forming.formed(facts)
  door.telemetry.log('info', 'directory formed', {
    clusterId: facts.clusterId,
    peer: self,
    founder: decision.kind === 'found',
  })
  return facts
}

async function decide(options: FormClusterOptions, forming: Forming, isListening: () => boolean): Promise<Decision> {
  const { door, self, members, waiting, signal } = options
  const { clock, limits } = door
  const startMs = clock.monotonicMs()
  while (true) {
    const listening = isListening()
    await round(options, forming, listening)
    signal?.throwIfAborted()
    if (forming.decision !== null) return forming.decision
    waiting?.(waitsFor(forming, members))
    if (forming.stranger || (!listening && clock.monotonicMs() - startMs > QUIET_MS)) {
      const reason = forming.waitingFor
      door.complaints.say('waiting to form', reason, { peer: self, reason })
    }
    await pause(door, forming.stranger ? limits.strangerRoundMs : limits.formingRoundMs, signal)
  }
}

function waitsFor({ missing, waitingFor, stranger }: Forming, members: ReadonlyMap<string, string>): string {
  if (missing.length === 0)
    return stranger || members.size === 1 ? waitingFor : 'all members have answered; listening for an existing cluster'
  const places = missing.map((member) => `${member} at ${members.get(member)}`)
  return `waiting for ${places.join(' and ')}: ${waitingFor}`
}

/** The query handler of a bootstrapped member. `facts` is called for each query, because configurations change. */
export function answerAsFormed(peer: PeerId, facts: () => Facts): AnswerAsk {
  return (ask) => {
    askOf(ask)
    return answerFields({ kind: 'formed', peer, facts: facts() })
  }
}

/** Queries every other member once. Resolves when all have answered or failed, on a decision, or on abort. */
function round({ door, members, signal }: FormClusterOptions, forming: Forming, listening: boolean): Promise<void> {
  return new Promise((resolve) => {
    const open = new Map<Poll, () => void>()
    const finish = (): void => {
      for (const stop of open.values()) stop()
      open.clear()
      signal?.removeEventListener('abort', finish)
      resolve()
    }
    signal?.addEventListener('abort', finish)
    for (const poll of forming.round(listening)) {
      const stop = dial(
        {
          address: parseAddress(members.get(poll.to)!),
          member: poll.to,
          greeting: { kind: 'ask', ask: poll.ask },
          sockets: door.sockets,
          clock: door.clock,
          withinMs: door.limits.dialMsMax,
        },
        (outcome) => {
          open.delete(poll)
          if (outcome instanceof Error) forming.unanswered(poll, outcome.message)
          else {
            outcome.socket.destroy()
            take(forming, poll, outcome.greeting)
          }
          if (open.size === 0 || forming.decision !== null) finish()
        },
      )
      open.set(poll, stop)
    }
    if (open.size === 0) finish()
  })
}

function take(forming: Forming, poll: Poll, greeting: Greeting): void {
  try {
    if (greeting.kind === 'answer') forming.answered(poll, answerOf(greeting.answer))
    else forming.unanswered(poll, greeting.kind === 'refused' ? greeting.detail : `it sent a ${greeting.kind}`)
  } catch (error) {
    forming.unanswered(poll, (error as Error).message)
  }
}

/** Rejects with the signal's reason if it aborts. */
function pause({ clock }: PeerListener, ms: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    const aborted = (): void => {
      disarm()
      reject(signal!.reason)
    }
    const disarm = clock.after(ms, () => {
      signal?.removeEventListener('abort', aborted)
      resolve()
    })
    signal?.addEventListener('abort', aborted, { once: true })
  })
}

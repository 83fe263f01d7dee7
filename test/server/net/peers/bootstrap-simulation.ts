/**
 * Simulates the bootstrap protocol step by step, with faults. A query reaches only the process that was listening when
 * it was sent, and an answer only the process that queried; both may arrive any time after their sender has died. Only
 * durable state survives a crash.
 */
import { type BootstrapAnswer, BootstrapProtocol, type ClusterFacts, type Poll } from '@leasehold/server/peers'

interface Directory {
  readonly peer: string
  facts: ClusterFacts | null
}
interface Process {
  readonly protocol: BootstrapProtocol
  readonly directory: Directory
}
type InFlight =
  | { readonly kind: 'ask'; readonly poll: Poll; readonly from: Process; readonly to: Process }
  | { readonly kind: 'answer'; readonly poll: Poll; readonly answer: BootstrapAnswer; readonly to: Process }

export class BootstrapSimulation {
  /** Directories that were replaced by empty ones. */
  wiped = 0
  readonly #members: readonly string[]
  readonly #wipesMax: number
  readonly #directories = new Map<string, Directory>()
  /** The running processes, by member id. */
  readonly #processes = new Map<string, Process>()
  #inFlight: InFlight[] = []
  #lastId = 0

  constructor(size: number, wipesMax = 2) {
    this.#members = Array.from({ length: size }, (_, i) => `n${i + 1}`)
    this.#wipesMax = wipesMax
    for (const member of this.#members) this.#directories.set(member, this.#newDirectory(member))
  }

  /** The cluster ids in all directories. */
  get clusters(): ReadonlySet<string> {
    const ids = [...this.#directories.values()].flatMap(({ facts }) => (facts === null ? [] : [facts.clusterId]))
    return new Set(ids)
  }

  /** The running processes whose directory is not bootstrapped. */
  get waiting(): readonly BootstrapProtocol[] {
    return [...this.#processes.values()]
      .filter(({ directory }) => directory.facts === null)
      .map(({ protocol }) => protocol)
  }

  /** Performs the one action that `choice` selects. */
  step(choice: number): void {
    const member = this.#members[choice % this.#members.length]!
    const action = Math.floor(choice / 8) % 32
    const which = Math.floor(choice / 256)
    if (action < 6) this.#sendQueries(member)
    // Usually deliver the newest message, so that skipped ones stay in flight for long and arrive very late.
    else if (action < 22) this.#deliver(which % 8 === 0 ? which : this.#inFlight.length - 1)
    else if (action < 27) this.#write(member, true)
    else if (action === 27) this.#inFlight.splice(which % (this.#inFlight.length + 1), 1)
    else if (action === 28 && which % 4 === 0) this.#write(member, false)
    else if (action === 28 && which % 4 === 1) this.#processes.delete(member)
    // Wipes are capped: with too many, no cluster would survive to be checked.
    else if (action === 28 && which % 4 === 2 && this.wiped < this.#wipesMax) this.#wipe(member)
    else this.#start(member)
  }

  /** Starts all members and delivers all messages. */
  settle(): void {
    for (const member of this.#members) this.#start(member)
    for (let round = 0; round < 8; round++) {
      for (const member of this.#members) this.#sendQueries(member)
      while (this.#inFlight.length > 0) this.#deliver(0)
      for (const member of this.#members) this.#write(member, true)
    }
  }

  #newDirectory(member: string): Directory {
    return { peer: `${member}@d${++this.#lastId}`, facts: null }
  }

  #start(member: string): void {
    if (this.#processes.has(member)) return
    const directory = this.#directories.get(member)!
    const protocol = new BootstrapProtocol({ self: directory.peer, members: this.#members })
    this.#processes.set(member, { protocol, directory })
  }

  #wipe(member: string): void {
    this.wiped++
    this.#processes.delete(member)
    this.#directories.set(member, this.#newDirectory(member))
  }

  #sendQueries(member: string): void {
    const from = this.#processes.get(member)
    if (from === undefined || from.directory.facts !== null) return
    for (const poll of from.protocol.startRound()) {
      const to = this.#processes.get(poll.to)
      if (to === undefined) from.protocol.onQueryFailed(poll, 'refused')
      else this.#inFlight.push({ kind: 'ask', poll, from, to })
    }
  }

  #deliver(which: number): void {
    const [one] = this.#inFlight.splice(Math.max(0, which) % (this.#inFlight.length + 1), 1)
    if (one === undefined || ![...this.#processes.values()].includes(one.to)) return
    if (one.kind === 'answer') one.to.protocol.onAnswer(one.poll, one.answer)
    else this.#inFlight.push({ kind: 'answer', poll: one.poll, answer: this.#answer(one.to, one.poll), to: one.from })
  }

  #answer({ protocol, directory }: Process, { query }: Poll): BootstrapAnswer {
    // A member that was bootstrapped before it started answers from its directory.
    return directory.facts === null
      ? protocol.onQuery(query)
      : { kind: 'formed', peer: directory.peer, facts: directory.facts }
  }

  /** Makes the decision durable, or crashes the process just before that. */
  #write(member: string, durable: boolean): void {
    const process = this.#processes.get(member)
    const decision = process?.protocol.decision
    if (process === undefined || process.directory.facts !== null || decision == null) return
    if (!durable) {
      this.#processes.delete(member)
      return
    }
    const clusterId = `cluster ${++this.#lastId}`
    const facts = decision.kind === 'join' ? decision.facts : { clusterId, names: decision.peers, founding: null }
    process.directory.facts = facts
    process.protocol.onDurable(facts)
  }
}

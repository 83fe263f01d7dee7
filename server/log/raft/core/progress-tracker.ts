/** The leader's `Progress` record for every member, and quorum calculations over those records. */
import { logIndex, type PeerId } from '@leasehold/protocol'
import type { Node } from './node.js'
import { Progress } from './progress.js'
import { majorityValue } from './quorum.js'
import type { LogEntry } from './types.js'

const ALWAYS = Number.POSITIVE_INFINITY

export class ProgressTracker<E extends LogEntry> {
  readonly #node: Node<E>
  readonly #byPeer = new Map<PeerId, Progress>()
  /** The leader's own record. It is always active, and its `match` is the synced index. */
  readonly self: Progress
  /** All other members, including learners. */
  others: readonly Progress[] = []
  #voters: readonly Progress[] = []
  #outgoing: readonly Progress[] = []
  #scratch = new Float64Array(0)

  constructor(node: Node<E>) {
    this.#node = node
    this.self = new Progress(node.id, logIndex(node.log.last + 1), node.limits)
    this.self.state = 'replicate'
    this.self.recordReply(ALWAYS)
    this.self.round = ALWAYS
    this.self.match = node.log.synced
    this.reconfigure()
  }

  get(peer: PeerId): Progress | undefined {
    return peer === this.self.peer ? undefined : this.#byPeer.get(peer)
  }

  /** Adds and removes records to match the node's membership. New members start in the probe state. */
  reconfigure(): void {
    const { membership, id, log, limits, disconnected } = this.#node
    for (const peer of this.#byPeer.keys()) if (!membership.has(peer)) this.#byPeer.delete(peer)
    for (const peer of membership.all) {
      if (peer === id) this.#byPeer.set(peer, this.self)
      if (this.#byPeer.has(peer)) continue
      const progress = new Progress(peer, logIndex(log.last + 1), limits)
      progress.connected = !disconnected.has(peer)
      this.#byPeer.set(peer, progress)
    }
    const { voters, outgoing } = membership.configuration
    this.others = [...this.#byPeer.values()].filter((progress) => progress !== this.self)
    this.#voters = voters.map((peer) => this.#byPeer.get(peer)!)
    this.#outgoing = outgoing.map((peer) => this.#byPeer.get(peer)!)
    this.#scratch = new Float64Array(Math.max(voters.length, outgoing.length))
  }

  /** The highest value that a majority has reached. In a joint configuration, the lower of the two majorities. */
  quorumValue(value: (progress: Progress) => number): number {
    const incoming = this.#majority(this.#voters, value)
    return this.#outgoing.length === 0 ? incoming : Math.min(incoming, this.#majority(this.#outgoing, value))
  }

  #majority(voters: readonly Progress[], value: (progress: Progress) => number): number {
    for (let i = 0; i < voters.length; i++) this.#scratch[i] = value(voters[i]!)
    return majorityValue(this.#scratch, voters.length)
  }
}

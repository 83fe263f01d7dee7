/**
 * Partitions several leaders in a row as soon as each is elected. Each keeps entries that few others have, may crash
 * while writing them, and is reconnected when the next leader is partitioned. Logs then diverge as in figure 8 of the
 * Raft paper: an old leader returns and replicates its entries to a majority that could still elect another member.
 *
 * This fault must react only to elections, and never inspect the members' logs.
 */
import type { VirtualNetwork } from '../../../support/virtual-network.js'
import type { Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'

/** Minimum number of leaders partitioned in a row, including the initial one. */
const LOST_MIN = 2
const LOST_MAX = 4
/** The leader after the last partitioned one crashes, half of the time, within this many side effects. */
const EFFECTS_MAX = 30
/** Long enough for most peers to notice a broken link, and too short for them to reconnect. */
const NOTICED_MS = 20

export class LeaderChurn {
  readonly #members: readonly Member[]
  readonly #network: VirtualNetwork
  readonly #onLost: (member: Member) => void
  readonly #rng: Prng
  /** Leaders still to be partitioned. */
  #remaining = 0
  #undo: (() => void) | null = null

  /** `onLost` is called for each partitioned leader. */
  constructor(members: readonly Member[], network: VirtualNetwork, onLost: (member: Member) => void, rng: Prng) {
    this.#members = members
    this.#network = network
    this.#onLost = onLost
    this.#rng = rng
  }

  /** Partitions the current leader. Returns an undo function, or null if there is no leader or churn is active. */
  begin(): (() => void) | null {
    const leader = this.#members.find(({ log }) => log?.leading)
    if (leader === undefined || this.#remaining > 0) return null
    this.#remaining = LOST_MIN + this.#rng.int(LOST_MAX - LOST_MIN + 1)
    this.#lose(leader)
    return () => this.#end()
  }

  /** Called for each new leader, before it sends or writes anything. */
  onElected(member: Member): void {
    if (this.#remaining > 0) this.#lose(member)
    else if (this.#undo !== null && this.#rng.chance(0.5)) {
      member.process?.crashAfter(1 + this.#rng.int(EFFECTS_MAX))
    }
  }

  #lose(member: Member): void {
    this.#remaining--
    this.#undo?.()
    this.#undo = this.#partition(member)
    const { process, disk } = member
    if (this.#rng.chance(0.5)) disk.onCommit = () => process?.crashAfter(1 + this.#rng.int(6))
    this.#onLost(member)
  }

  #end(): void {
    this.#remaining = 0
    this.#undo?.()
    this.#undo = null
  }

  /** Partitions the member from all others, or from all but one if two are still a minority. */
  #partition(member: Member): () => void {
    const network = this.#network
    const others = this.#members.filter((other) => other !== member)
    const reached = others.length > 2 && this.#rng.chance(0.5) ? this.#rng.pick(others) : null
    const partitioned = others.filter((other) => other !== reached)
    const part = (): void => {
      for (const other of partitioned) network.partition(member.name, other.name)
    }
    // Breaking the links first lets the others notice at once and elect a leader before the old one steps down.
    const broken = this.#rng.chance(0.5)
    if (broken) for (const other of partitioned) network.sever(member.name, other.name)
    else part()
    const stop = broken ? network.env.after(NOTICED_MS, part) : null
    return () => {
      stop?.()
      for (const other of partitioned) {
        network.unblock(member.name, other.name)
        network.unblock(other.name, member.name)
      }
    }
  }
}

/**
 * Checks the five safety properties of Raft, plus durability and read freshness, at every step of a simulation. It
 * observes only the cores' outputs and status, and the disks.
 */
import type { Configuration, Envelope, Raft } from '@leasehold/server/raft'
import { MESSAGE } from '@leasehold/server/raft'
import type { TestEntry } from './entry.js'
import type { Volume } from './volume.js'

export class InvariantChecker {
  readonly #leaders = new Map<number, string>()
  readonly #votes = new Map<string, string>()
  /** By index and term: the entry's text and the term of the previous entry. */
  readonly #entries = new Map<string, string>()
  readonly #committed = new Map<number, string>()
  readonly #commits = new Map<string, number>()
  /** The highest commit index that any member has had. */
  highestCommit = 1

  /** Called for each entry that is written to a disk, with the term of the entry before it. */
  checkWrite(id: string, leads: boolean, entry: TestEntry, previousTerm: number, replaces: boolean): void {
    const name = `${entry.index}@${entry.term}`
    const value = `${entry.text} after ${previousTerm}`
    this.#assertConsistent(this.#entries, name, value, 'log matching')
    if (leads && replaces) throw new Error(`leader append-only: ${id} leads and replaces entry ${name}`)
  }

  checkMessage(from: string, { message }: Envelope<TestEntry>, to: string, disk: Volume): void {
    if (message.kind === MESSAGE.voteReply && message.granted) {
      this.#assertConsistent(this.#votes, `${from} in ${message.term}`, to, 'one vote per term')
      const { term, votedFor } = disk.hardState
      if (term !== message.term || votedFor !== to) throw new Error(`vote before sync: ${from} for ${to}`)
    }
    if (message.kind === MESSAGE.vote && disk.hardState.term < message.term)
      throw new Error(`vote request before sync: ${from}`)
    if (message.kind === MESSAGE.appendReply && message.accepted && message.index > disk.lastIndex) {
      throw new Error(`ack before sync: ${from} of ${message.index}, its disk ends at ${disk.lastIndex}`)
    }
  }

  /** Called after every input to a core, with the disks of all members. */
  checkStatus(core: Raft<TestEntry>, disks: ReadonlyMap<string, Volume>): void {
    const { id, role, term, commit, configuration, lost } = core.status
    if (lost !== null) throw new Error(`false data loss: ${id} reports losing ${lost.index}, which is on its disk`)
    if (role === 'leader' && this.#leaders.get(term) !== id) this.#checkElection(id, term, disks.get(id)!)
    const before = this.#commits.get(id) ?? 0
    this.#commits.set(id, commit)
    if (role === 'leader' && commit > before && commit > this.highestCommit) {
      this.#checkQuorum(commit, term, configuration, disks)
    }
    this.highestCommit = Math.max(this.highestCommit, commit)
  }

  restarted(id: string): void {
    this.#commits.delete(id)
  }

  /** State machine safety: all members apply the same entry at each index. */
  checkApply(entry: TestEntry): void {
    this.#assertConsistent(this.#committed, entry.index, `${entry.term} ${entry.text}`, 'state machine safety')
  }

  /** Checks a read's index. `floor` is the highest commit index at the time of the request. */
  checkRead(id: string, floor: number, index: number): void {
    if (index !== 0 && index < floor)
      throw new Error(`stale read: ${id} reads at ${index}, ${floor} was committed before`)
  }

  #checkElection(id: string, term: number, disk: Volume): void {
    if (this.#leaders.has(term))
      throw new Error(`election safety: ${id} and ${this.#leaders.get(term)} lead term ${term}`)
    this.#leaders.set(term, id)
    for (const [index, value] of this.#committed) {
      if (index < disk.firstIndex) continue
      const entry = disk.at(index)
      if (entry === undefined || `${entry.term} ${entry.text}` !== value) {
        throw new Error(`leader completeness: ${id} leads term ${term} without committed entry ${index}`)
      }
    }
  }

  #checkQuorum(
    commit: number,
    term: number,
    { voters, outgoing }: Configuration,
    disks: ReadonlyMap<string, Volume>,
  ): void {
    for (const set of [voters, outgoing]) {
      const holders = set.filter((voter) => disks.get(voter)?.holds(commit, term))
      if (set.length > 0 && holders.length * 2 <= set.length) {
        throw new Error(
          `commit without a quorum: ${commit}@${term} is on the disks of ${holders.join(', ') || 'no member'}`,
        )
      }
    }
  }

  #assertConsistent<Key>(known: Map<Key, string>, key: Key, value: string, property: string): void {
    const previous = known.get(key)
    if (previous !== undefined && previous !== value) throw new Error(`${property}: ${key} is ${previous} and ${value}`)
    known.set(key, value)
  }
}

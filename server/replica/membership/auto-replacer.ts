/**
 * Implements `--auto-replace`: the leader replaces a voter that returns under its name with an empty directory. So
 * that a stray duplicate cannot evict a live voter, every step requires that
 *
 * - this leader has had no contact with the old directory for 30 s of its own term;
 * - the new directory listens at the old one's address, or has presented a certificate that names the member;
 * - no other member is being replaced.
 */
import { memberOf, type PeerId } from '@leasehold/protocol'
import type { Telemetry } from '../../ports/index.js'
import { advanceReplacement, type ClusterChangeDeps, directoriesOf, type PeerProbe } from './cluster-change.js'

export interface AutoReplacerOptions extends ClusterChangeDeps {
  readonly peers: PeerProbe
  readonly telemetry: Telemetry
  /** A peer that uses a member's name has that member's own certificate. False with a shared wildcard certificate. */
  readonly authenticated: boolean
  /** How long this member has had no link to the peer. */
  readonly silentMs: (peer: PeerId) => number
}

/** Longer than a restart or a brief partition. */
const SILENCE_MS = 30_000
const CHECK_MS = 1_000

export class AutoReplacer {
  readonly #options: AutoReplacerOptions
  /** By member: the last address announced by a directory that is waiting to be added. */
  readonly #announced = new Map<string, string>()
  /** The last term in which this member was seen to be the leader, and since when. */
  #leadership = { term: 0, sinceMs: 0 }
  #attempting = false
  /** The last message, so that a state is logged once. */
  #logged = ''
  readonly close: () => void

  constructor(options: AutoReplacerOptions) {
    this.#options = options
    this.close = options.clock.every(CHECK_MS, () => this.#check())
  }

  /** An empty directory has contacted this member. Without a certificate, the name that it gives proves nothing. */
  announced(peer: PeerId, address: string): void {
    const { authenticated, replica } = this.#options
    const member = memberOf(peer)
    if (authenticated && directoriesOf(replica, member).voter !== undefined) this.#announced.set(member, address)
  }

  #check(): void {
    const { replica, clock } = this.#options
    const { term, role } = replica.status
    if (role !== 'leader' || this.#attempting) return
    if (term !== this.#leadership.term) this.#leadership = { term, sinceMs: clock.monotonicMs() }
    this.#attempting = true
    this.#attempt()
      .catch((error: Error) => this.#log('warn', 'auto-replace failed', { reason: error.message }))
      .finally(() => {
        this.#attempting = false
      })
  }

  /** Only this term counts: the previous leader may have reached a voter that this member could not. */
  #isLost(voter: PeerId): boolean {
    const { replica, clock, silentMs } = this.#options
    const leadingMs = replica.status.term === this.#leadership.term ? clock.monotonicMs() - this.#leadership.sinceMs : 0
    return Math.min(leadingMs, silentMs(voter)) >= SILENCE_MS
  }

  /** The lost voters that may be replaced now: if a replacement has begun, only that one. */
  #eligible(): readonly PeerId[] {
    const { voters = [], learners = [] } = this.#options.replica.state.configuration ?? {}
    const inProgress = voters.filter((voter) => learners.some((learner) => memberOf(learner) === memberOf(voter)))
    return (inProgress.length > 0 ? inProgress : voters).filter((voter) => this.#isLost(voter))
  }

  async #attempt(): Promise<void> {
    for (const voter of this.#eligible()) {
      const found = await this.#findReplacement(voter)
      // The voter may have returned during the search.
      if (found === null || !this.#eligible().includes(voter)) continue
      const { pending } = await advanceReplacement(this.#options.replica, found.peer, found.address)
      const fields = { old: voter, ...found }
      if (pending === null) this.#log('info', 'member replaced', fields)
      else this.#log('info', 'replacing member', { ...fields, status: pending })
      return
    }
  }

  async #findReplacement(voter: PeerId): Promise<{ peer: PeerId; address: string } | null> {
    const { replica, peers, authenticated } = this.#options
    const member = memberOf(voter)
    const { learner, addresses } = directoriesOf(replica, member)
    const elsewhere = authenticated ? [learner && addresses[learner], this.#announced.get(member)] : []
    for (const address of new Set([addresses[voter], ...elsewhere])) {
      if (address === undefined) continue
      const found = await peers.whoIsAt(address)
      if (found === null || found.peer === voter || memberOf(found.peer) !== member) continue
      if (found.clusterId === null || found.peer === learner) return { peer: found.peer, address }
    }
    return null
  }

  #log(level: 'info' | 'warn', event: string, fields: Readonly<Record<string, string>>): void {
    const message = JSON.stringify([event, fields])
    if (message !== this.#logged) this.#options.telemetry.log(level, event, fields)
    this.#logged = message
  }
}

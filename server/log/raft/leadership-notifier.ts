/**
 * Notifies the log's listener of each leader change, once. This member's own leadership is announced only when the last
 * entry of its log is known, because a new leader continues cluster time from that entry's timestamp.
 */
import { memberOf, type PeerId, type Term } from '@leasehold/protocol'
import type { Telemetry } from '../../ports/index.js'
import type { RaftStatus } from './core/index.js'

interface LeadershipHooks {
  lead(term: Term): void
  follow(term: Term, leader: PeerId | null): void
}

export class LeadershipNotifier {
  readonly #telemetry: Telemetry
  readonly #hooks: LeadershipHooks
  /** The last state that was announced. */
  #announced: { readonly term: Term; readonly leader: PeerId | null; readonly leading: boolean } | null = null
  /** The newest term in which a leader was known; null before the first. */
  #lastLeaderTerm: Term | null = null
  /** New leaders seen since the first. A leader that is elected again in a later term counts. */
  leaderChanges = 0

  constructor(telemetry: Telemetry, hooks: LeadershipHooks) {
    this.#telemetry = telemetry
    this.#hooks = hooks
  }

  get leading(): boolean {
    return this.#announced?.leading === true
  }

  /** The last announced term. Must not be read before the first announcement. */
  get term(): Term {
    return this.#announced!.term
  }

  /** Announces any change in the core's status. `lastEntryKnown`: the driver has seen the core's last entry. */
  update({ id, role, term, leader }: RaftStatus, lastEntryKnown: boolean): void {
    const last = this.#announced
    if (leader !== null && term !== this.#lastLeaderTerm) {
      if (this.#lastLeaderTerm !== null) this.leaderChanges++
      this.#lastLeaderTerm = term
    }
    if (role === 'leader') {
      if (last?.leading && last.term === term) return
      if (last?.leading) this.#announce(term, null)
      if (!lastEntryKnown) return
      this.#announced = { term, leader: id, leading: true }
      this.#telemetry.log('info', 'leading', { term })
      this.#hooks.lead(term)
    } else if (last === null || last.leading || last.term !== term || last.leader !== leader)
      this.#announce(term, leader)
  }

  #announce(term: Term, leader: PeerId | null): void {
    this.#announced = { term, leader, leading: false }
    if (leader !== null) this.#telemetry.log('info', 'following', { term, leader: memberOf(leader) })
    this.#hooks.follow(term, leader)
  }
}

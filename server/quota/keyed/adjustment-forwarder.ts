/**
 * Forwards adjustments (settle and reset) to the leader, and executes them there. An unanswered adjustment is resent,
 * also to a new leader, which deduplicates it by its request token. Success is reported only once the leader replies.
 */
import { KEY_FORMAT, type KeyChange, type PeerId, utf8Bytes } from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { KeyAccounts } from './key-accounts.js'
import {
  encodeKeyMessage,
  KEY_MESSAGE,
  type KeyChangedMessage,
  type KeyChangeMessage,
  type NamedChange,
} from './messages.js'

/** The state of a key's bucket after an adjustment. `replayed` is true if the adjustment was a duplicate. */
export interface Changed {
  readonly remaining: number
  readonly fullMs: number
  readonly limit: number
  readonly replayed: boolean
}

/** `unsent`: there was no leader. `unanswered`: it may have been executed. `overloaded`: too many are pending. */
export type ChangeOutcome = Changed | 'unsent' | 'unanswered' | 'overloaded'

interface Open {
  readonly change: KeyChange
  readonly sinceMs: number
  readonly told: (outcome: ChangeOutcome) => void
  /** When it was last sent. */
  sentMs: number
  /** The member it was last sent to, or null if it was never sent. */
  to: PeerId | null
}

export class KeyChanges {
  readonly #replica: Replica
  readonly #accounts: KeyAccounts
  /** Adjustments that wait for the leader, by sequence number, in order. */
  readonly #pending = new Map<number, Open>()
  #lastNumber = 0

  constructor(replica: Replica, keyed: KeyAccounts) {
    this.#replica = replica
    this.#accounts = keyed
  }

  get waiting(): boolean {
    return this.#pending.size > 0
  }

  /** Executes the adjustment immediately on the leader. A follower queues it for the next `tick`. */
  change(change: KeyChange, nowMs: number, told: (outcome: ChangeOutcome) => void): void {
    if (this.#replica.leads) told(this.#execute(change, nowMs))
    else if (this.#pending.size >= L.keyChangesMax) told('overloaded')
    else this.#pending.set(++this.#lastNumber, { change, sinceMs: nowMs, told, sentMs: Number.NEGATIVE_INFINITY, to: null })
  }

  /** Sends, resends or times out pending adjustments. Executes them if this member has become the leader. */
  look(nowMs: number): void {
    const to = this.#replica.leaderPeer
    const due: NamedChange[] = []
    let bytes = 0
    for (const [number, open] of this.#pending) {
      const { change, sinceMs, sentMs, told } = open
      if (this.#replica.leads) {
        this.#pending.delete(number)
        told(this.#execute(change, nowMs))
      } else if (nowMs - sinceMs >= L.unavailableMs) {
        this.#pending.delete(number)
        told(open.to === null ? 'unsent' : 'unanswered')
      } else if (to !== null && (open.to !== to || nowMs - sentMs >= L.keyAgainMs) && due.length < L.keyAsksMax) {
        bytes += utf8Bytes(change.key) + change.quota.length + change.request.length
        if (bytes > L.keyBytesMax) break
        open.to = to
        open.sentMs = nowMs
        due.push({ ...change, number })
      }
    }
    if (due.length > 0) this.#replica.sendToPeer(to!, encodeKeyMessage({ kind: KEY_MESSAGE.change, changes: due }))
  }

  /** Executes the adjustments that a follower forwarded. Ignores them unless this member is the leader. */
  asked(from: PeerId, { changes }: KeyChangeMessage, nowMs: number): void {
    const { leads, state } = this.#replica
    if (!leads || state.format < KEY_FORMAT) return
    // An adjustment for a quota that this member has not applied yet gets no reply, so the follower resends it.
    const known = changes.filter(({ quota }) => state.quota(quota)?.spec.perKey === true)
    const changed = known.map((change) => ({ number: change.number, ...this.#execute(change, nowMs) }))
    this.#replica.sendToPeer(from, encodeKeyMessage({ kind: KEY_MESSAGE.changed, changed }))
  }

  answered(from: PeerId, { changed }: KeyChangedMessage): void {
    for (const { number, ...outcome } of changed) {
      const open = this.#pending.get(number)
      if (open === undefined || open.to !== from) continue
      this.#pending.delete(number)
      open.told(outcome)
    }
  }

  #execute(change: KeyChange, nowMs: number): Changed {
    const { buckets } = this.#accounts
    const view = this.#replica.state.quota(change.quota)!
    const replayed = buckets.change(view, change, nowMs)
    const { remaining, fullMs, limit } = buckets.left(view, change.key, nowMs)
    return { remaining, fullMs, limit, replayed }
  }
}

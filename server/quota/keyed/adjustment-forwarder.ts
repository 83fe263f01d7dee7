/**
 * Changes of what was counted under keys, on their way to whoever leads. One that is lost is sent again, to the next leader, too: it has a name, and is
 * executed once. Must never say that a change was executed before whoever leads has said so.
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

/** What is there under the key after it. `replayed`: it had been executed before. */
export interface Changed {
  readonly remaining: number
  readonly fullMs: number
  readonly limit: number
  readonly replayed: boolean
}

/** `unsent`: nobody led. `unheard`: it may have been executed. `crowded`: too many are under way. */
export type ChangeOutcome = Changed | 'unsent' | 'unheard' | 'crowded'

interface Open {
  readonly change: KeyChange
  readonly sinceMs: number
  readonly told: (outcome: ChangeOutcome) => void
  /** When it was sent last, and to whom. */
  sentMs: number
  to: PeerId | null
}

export class KeyChanges {
  readonly #replica: Replica
  readonly #keyed: KeyAccounts
  /** By their numbers, in order. */
  readonly #open = new Map<number, Open>()
  #last = 0

  constructor(replica: Replica, keyed: KeyAccounts) {
    this.#replica = replica
    this.#keyed = keyed
  }

  get waiting(): boolean {
    return this.#open.size > 0
  }

  /** Executed at once where this member leads. */
  change(change: KeyChange, nowMs: number, told: (outcome: ChangeOutcome) => void): void {
    if (this.#replica.leads) told(this.#execute(change, nowMs))
    else if (this.#open.size >= L.keyChangesMax) told('crowded')
    else this.#open.set(++this.#last, { change, sinceMs: nowMs, told, sentMs: Number.NEGATIVE_INFINITY, to: null })
  }

  /** Sends what is new, and again what was lost; executes it where this member leads by now. */
  look(nowMs: number): void {
    const to = this.#replica.leaderPeer
    const due: NamedChange[] = []
    let bytes = 0
    for (const [number, open] of this.#open) {
      const { change, sinceMs, sentMs, told } = open
      if (this.#replica.leads) {
        this.#open.delete(number)
        told(this.#execute(change, nowMs))
      } else if (nowMs - sinceMs >= L.unavailableMs) {
        this.#open.delete(number)
        told(open.to === null ? 'unsent' : 'unheard')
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

  /** Of another member: they are executed if this one leads. */
  asked(from: PeerId, { changes }: KeyChangeMessage, nowMs: number): void {
    const { leads, state } = this.#replica
    if (!leads || state.format < KEY_FORMAT) return
    // Of a quota that is not known here yet nothing is said: it comes again.
    const known = changes.filter(({ quota }) => state.quota(quota)?.spec.perKey === true)
    const changed = known.map((change) => ({ number: change.number, ...this.#execute(change, nowMs) }))
    this.#replica.sendToPeer(from, encodeKeyMessage({ kind: KEY_MESSAGE.changed, changed }))
  }

  answered(from: PeerId, { changed }: KeyChangedMessage): void {
    for (const { number, ...outcome } of changed) {
      const open = this.#open.get(number)
      if (open === undefined || open.to !== from) continue
      this.#open.delete(number)
      open.told(outcome)
    }
  }

  #execute(change: KeyChange, nowMs: number): Changed {
    const { buckets } = this.#keyed
    const view = this.#replica.state.quota(change.quota)!
    const replayed = buckets.change(view, change, nowMs)
    const { remaining, fullMs, limit } = buckets.left(view, change.key, nowMs)
    return { remaining, fullMs, limit, replayed }
  }
}

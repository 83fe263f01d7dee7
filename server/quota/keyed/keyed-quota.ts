/** One perKey quota on this member, as its specification is now. */
import { burstOf, type QuotaView, tokensPerMsOf } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { KeyAccount } from './key-account.js'

export class KeyedQuota {
  readonly name: string
  /** By key, prefixed with the plan if requests name one. */
  readonly accounts = new Map<string, KeyAccount>()
  /** Minimum time before a follower asks the leader again for an exhausted key. */
  readonly backoffMs: number
  readonly view: QuotaView

  constructor(view: QuotaView) {
    this.name = view.name
    this.view = view
    this.backoffMs = Math.min(L.keyBackoffMs, burstOf(view.spec) / (4 * tokensPerMsOf(view.spec)))
  }
}

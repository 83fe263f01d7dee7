/** One perKey quota on this member, as its specification is now. */
import { burstOf, type QuotaView, tokensPerMsOf } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { KeyAccount } from './key-account.js'

export class KeyedQuota {
  readonly name: string
  /** By key, and by plan where one is named. */
  readonly accounts = new Map<string, KeyAccount>()
  /** A key that is used up is not asked for again before. */
  readonly pauseMs: number
  readonly view: QuotaView

  constructor(view: QuotaView) {
    this.name = view.name
    this.view = view
    this.pauseMs = Math.min(L.keyPauseMs, burstOf(view.spec) / (4 * tokensPerMsOf(view.spec)))
  }
}

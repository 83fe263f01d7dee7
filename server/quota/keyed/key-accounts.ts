/** Keys that this member is asked for: who asks for most, and the accounts of those that wait for an answer of whoever leads. */
import type { QuotaView, TakeItem } from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import { SpaceSaving } from '../top-keys/space-saving.js'
import { KeyAccount } from './key-account.js'
import { KeyedQuota } from './keyed-quota.js'
import type { KeyBuckets } from './store/bucket-store.js'

/** Accounts that are looked at for one that can make way. */
const ROOM_TRIES = 64

/** Of an account: a key has one for each plan under which it is asked for. */
const nameOf = ({ key, plan }: { readonly key: string | null; readonly plan?: string | undefined }): string =>
  plan === undefined ? key! : `${plan}\n${key}`

export class KeyAccounts {
  readonly #replica: Replica
  readonly #quotas = new Map<string, KeyedQuota>()
  /** Oldest first, but for those that were passed over lately. */
  readonly #accounts = new Set<KeyAccount>()
  #talkers: SpaceSaving | null = null
  /** Exact where this member leads; elsewhere what it was told, for the time when it may lead. */
  readonly buckets: KeyBuckets
  /** When somebody asked by key last. */
  askedMs = Number.NEGATIVE_INFINITY
  /** Accounts that hold what is to be given back. */
  readonly returning = new Set<KeyAccount>()

  readonly #soon: () => void

  /** `soon`: there is something to tell whoever leads. */
  constructor(replica: Replica, buckets: KeyBuckets, soon: () => void) {
    this.#replica = replica
    this.#soon = soon
    this.buckets = buckets
  }

  talkers(nowMs: number): SpaceSaving {
    this.#talkers ??= new SpaceSaving(L.topKeyCounters, L.topKeyHalfLifeMs, nowMs, this.buckets.secret)
    return this.#talkers
  }

  /** Where it is asked for, from now on; null: there are too many. */
  account(view: QuotaView, item: TakeItem, nowMs: number): KeyAccount | null {
    const quota = this.#quota(view)
    const known = quota.accounts.get(nameOf(item))
    if (known !== undefined) {
      known.askedMs = nowMs
      return known
    }
    if (this.#accounts.size >= L.keyAccountsMax && !this.#makeRoom(nowMs)) return null
    const account = new KeyAccount(quota, item, nowMs)
    quota.accounts.set(nameOf(item), account)
    this.#accounts.add(account)
    return account
  }

  /** Nobody waits for it, nor has anything of it here. */
  idle(item: TakeItem): boolean {
    const known = this.#quotas.get(item.quota)?.accounts.get(nameOf(item))
    return known === undefined || (known.waiting === 0 && known.free === 0 && known.back === 0)
  }

  /** What was said of a key is true no more. */
  doubt(quota: string, key: string): void {
    const known = this.#quotas.get(quota)
    if (known === undefined) return
    for (const plan of [undefined, ...Object.keys(known.view.spec.plans)])
      known.accounts.get(nameOf({ key, plan }))?.doubt()
  }

  /** Somebody asks for it, whether or not he gets it. */
  count({ quota: name, key, cost }: TakeItem, nowMs: number): void {
    this.askedMs = nowMs
    const talkers = this.talkers(nowMs)
    talkers.add(talkers.group(name), key!, cost, nowMs)
  }

  /** Those that are no more, or have no keys any more, and accounts that are idle. What is left in those goes back. */
  sweep(nowMs: number): void {
    const isKeyed = (name: string) => this.#replica.state.quota(name)?.spec.perKey === true
    for (const { name, accounts } of [...this.#quotas.values()]) {
      if (isKeyed(name)) continue
      for (const account of accounts.values()) if (account.waiting === 0) this.#close(account)
      this.#quotas.delete(name)
    }
    this.#talkers?.keep(isKeyed)
    this.buckets.keep(isKeyed)
    this.buckets.follow((name) => this.#replica.state.quota(name)!, nowMs)
    for (const account of this.#accounts) {
      account.freeAt(nowMs)
      if (account.back > 0) this.#return(account, nowMs)
      else if (account.waiting === 0 && account.free === 0 && nowMs - account.askedMs >= L.keyIdleMs)
        this.#close(account)
    }
  }

  /** At once where this member leads; else with the next message to whoever does. */
  #return(account: KeyAccount, nowMs: number): void {
    const view = this.#replica.state.quota(account.name)
    if (!this.#replica.leads || view?.spec.perKey !== true) {
      this.returning.add(account)
      this.#soon()
      return
    }
    this.returning.delete(account)
    this.buckets.ask(view, account.key, { least: 0, wanted: 0, back: account.back }, nowMs)
    account.back = 0
  }

  /** As its specification is now. */
  #quota(view: QuotaView): KeyedQuota {
    const known = this.#quotas.get(view.name)
    if (known?.view.version === view.version) return known
    const quota = new KeyedQuota(view)
    // What was granted under the old one is let go.
    for (const account of known?.accounts.values() ?? []) this.#accounts.delete(account)
    this.#quotas.set(view.name, quota)
    return quota
  }

  #close(account: KeyAccount): void {
    account.of.accounts.delete(nameOf(account))
    this.#accounts.delete(account)
    this.returning.delete(account)
  }

  /** One for which nobody waits goes, of the first few; the others stand at the end from now on. */
  #makeRoom(nowMs: number): boolean {
    let tries = 0
    for (const account of this.#accounts) {
      if (account.waiting === 0 && (account.exhaustedUntilMs <= nowMs || tries > ROOM_TRIES / 2)) {
        this.#close(account)
        return true
      }
      if (++tries === ROOM_TRIES) break
      this.#accounts.delete(account)
      this.#accounts.add(account)
    }
    return false
  }
}

/** A member's per-key state: the accounts of recently requested keys, the bucket store and the top-keys sketch. */
import type { QuotaView, TakeItem } from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { QuotaCacheSizes } from '../memory.js'
import { SpaceSaving } from '../top-keys/space-saving.js'
import { KeyAccount, KeyedQuota } from './key-account.js'
import type { BucketStore } from './store/bucket-store.js'

/** How many accounts are examined to find one to evict. */
const EVICTION_TRIES = 64
/** How many are examined for each new account while there are more than the cache's size. */
const TRIM_TRIES = 4

/** Identifies an account within its quota. A key has one account for each plan that requests name. */
const accountId = ({ key, plan }: { readonly key: string | null; readonly plan?: string | undefined }): string =>
  plan === undefined ? key! : `${plan}\n${key}`

export class KeyAccounts {
  readonly #replica: Replica
  readonly #sizes: QuotaCacheSizes
  readonly #quotas = new Map<string, KeyedQuota>()
  /** All accounts in eviction order: oldest first, with those that eviction skipped moved to the end. */
  readonly #accounts = new Set<KeyAccount>()
  #topKeys: SpaceSaving | null = null
  /** Authoritative on the leader. On a follower, a copy in case it becomes the leader. */
  readonly buckets: BucketStore
  /** When this member last received a per-key request. */
  requestedMs = Number.NEGATIVE_INFINITY
  /** Accounts with unused tokens to return to the leader. */
  readonly returning = new Set<KeyAccount>()

  readonly #scheduleSend: () => void

  /** `scheduleSend` is called when there are tokens to return to the leader. */
  constructor(replica: Replica, buckets: BucketStore, sizes: QuotaCacheSizes, scheduleSend: () => void) {
    this.#sizes = sizes
    this.#replica = replica
    this.#scheduleSend = scheduleSend
    this.buckets = buckets
  }

  topKeys(nowMs: number): SpaceSaving {
    this.#topKeys ??= new SpaceSaving(this.#sizes.topKeys, L.topKeyHalfLifeMs, nowMs, this.buckets.secret)
    return this.#topKeys
  }

  /** Returns the item's account, creating it if necessary, or null if there are too many accounts. */
  open(view: QuotaView, item: TakeItem, nowMs: number): KeyAccount | null {
    const quota = this.#quota(view)
    const known = quota.accounts.get(accountId(item))
    if (known !== undefined) {
      known.requestedMs = nowMs
      return known
    }
    if (this.#accounts.size >= this.#sizes.keyAccounts) this.#trim(nowMs)
    if (this.#accounts.size >= L.keyAccountsMax && !this.#evict(nowMs)) return null
    const account = new KeyAccount(quota, item, nowMs)
    quota.accounts.set(accountId(item), account)
    this.#accounts.add(account)
    return account
  }

  /** Whether the key has no waiting requests and no tokens on this member. */
  isIdle(item: TakeItem): boolean {
    const known = this.#quotas.get(item.quota)?.accounts.get(accountId(item))
    return known === undefined || (known.waiting === 0 && known.free === 0 && known.unused === 0)
  }

  /** Invalidates the cached rejections of a key, under every plan. */
  invalidate(quota: string, key: string): void {
    const known = this.#quotas.get(quota)
    if (known === undefined) return
    for (const plan of [undefined, ...Object.keys(known.view.spec.plans)])
      known.accounts.get(accountId({ key, plan }))?.invalidate()
  }

  /** Counts a request in the top-keys sketch, whether or not it is admitted. */
  recordDemand({ quota: name, key, cost }: TakeItem, nowMs: number): void {
    this.requestedMs = nowMs
    const sketch = this.topKeys(nowMs)
    sketch.add(sketch.group(name), key!, cost, nowMs)
  }

  /** Drops idle accounts and the state of quotas that are no longer per-key quotas, and returns unused tokens. */
  sweep(nowMs: number): void {
    const isKeyed = (name: string) => this.#replica.state.quotaSpec(name)?.perKey === true
    for (const [name, { accounts }] of this.#quotas) {
      if (isKeyed(name)) continue
      for (const account of accounts.values()) if (account.waiting === 0) this.#remove(account)
      this.#quotas.delete(name)
    }
    this.#topKeys?.retain(isKeyed)
    this.buckets.retain(isKeyed)
    this.buckets.applySpecs((name) => this.#replica.state.quota(name)!, nowMs)
    for (const account of this.#accounts) {
      account.freeAt(nowMs)
      if (account.unused > 0) this.#returnUnused(account, nowMs)
      else if (account.waiting === 0 && account.free === 0 && nowMs - account.requestedMs >= L.keyIdleMs)
        this.#remove(account)
    }
  }

  /** Returns the tokens of an account that no request waits for, so that other members can use them. */
  release(account: KeyAccount, nowMs: number): void {
    if (account.waiting > 0 || account.free === 0) return
    account.unused += account.free
    account.free = 0
    this.#returnUnused(account, nowMs)
  }

  /** Returns an account's unused tokens: immediately on the leader, otherwise with the next request to it. */
  #returnUnused(account: KeyAccount, nowMs: number): void {
    const view = this.#replica.state.quota(account.name)
    if (!this.#replica.leads || view?.spec.perKey !== true) {
      this.returning.add(account)
      this.#scheduleSend()
      return
    }
    this.returning.delete(account)
    this.buckets.take(view, account.key, { least: 0, wanted: 0, returned: account.unused, plan: account.plan }, nowMs)
    account.unused = 0
  }

  /** The entry for the current version of the quota. */
  #quota(view: QuotaView): KeyedQuota {
    const known = this.#quotas.get(view.name)
    if (known?.view.version === view.version) return known
    const quota = new KeyedQuota(view)
    // Tokens that were granted under the old version are discarded.
    for (const account of known?.accounts.values() ?? []) this.#accounts.delete(account)
    this.#quotas.set(view.name, quota)
    return quota
  }

  #remove(account: KeyAccount): void {
    account.quota.accounts.delete(accountId(account))
    this.#accounts.delete(account)
    this.returning.delete(account)
  }

  /** Drops old accounts that only cache a rejection. The memory of the others is counted with their takes. */
  #trim(nowMs: number): void {
    let tries = 0
    for (const account of this.#accounts) {
      if (tries++ === TRIM_TRIES) return
      const isUsed = account.waiting + account.free + account.unused > 0 || account.requestedMs === nowMs
      if (!isUsed) this.#remove(account)
      else if (this.#accounts.delete(account)) this.#accounts.add(account)
    }
  }

  /** Evicts an account without waiting requests, preferably one without a cached rejection. False if none is found. */
  #evict(nowMs: number): boolean {
    let tries = 0
    for (const account of this.#accounts) {
      if (account.waiting === 0 && (account.exhaustedUntilMs <= nowMs || tries > EVICTION_TRIES / 2)) {
        this.#remove(account)
        return true
      }
      if (++tries === EVICTION_TRIES) break
      this.#accounts.delete(account)
      this.#accounts.add(account)
    }
    return false
  }
}

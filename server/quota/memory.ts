/** What the quota service is given of the member's heap. `server/member/heap-budgets.ts` divides the heap. */
import { QUOTA_LIMITS as L } from './limits.js'

/** Room in a memory budget that others use too. */
export interface SharedMemory {
  hasRoom(): boolean
  /** Counts bytes, whether or not they fit. A negative number frees them. */
  add(bytes: number): void
}

export const NO_SHARED_MEMORY: SharedMemory = { hasRoom: () => false, add() {} }
export const UNLIMITED_MEMORY: SharedMemory = { hasRoom: () => true, add() {} }

/** The number of entries in each cache, on a heap that has room for them. */
export const QUOTA_CACHE_SIZES = {
  /** Those without takes or tokens. */
  keyAccounts: L.keyAccountsMax,
  adjustmentIds: L.keyDedupMax,
  topKeys: L.topKeyCounters,
  deniedKeys: L.deniedKeyCounters,
} as const

export type QuotaCacheSizes = { readonly [Name in keyof typeof QUOTA_CACHE_SIZES]: number }

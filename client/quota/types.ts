/** The shapes of quotas in the library's surface. */

import type { Bandwidth, QuotaSpec, TakenHow } from '@leasehold/protocol'
import type { WaitOptions } from '../types.js'

/**
 * `cold`: nothing was drawn yet, or nothing is left and more is on its way. `empty`: used up. `unavailable`: no member could say, or the client is
 * closed. `notFound`: there is no such quota.
 */
export type TryTakeResult =
  | { readonly ok: true; readonly how: 'exact' | 'shadow' | 'unavailable' }
  | {
      readonly ok: false
      readonly reason: 'empty' | 'cold' | 'unavailable' | 'notFound'
      readonly retryAfterMs: number
    }

/** `timeout`: how long to wait for its turn. */
export interface TakeOptions extends WaitOptions {
  /** Fewer will do, one at least. */
  readonly upTo?: boolean | undefined
}

export interface Taken {
  readonly taken: number
  /** `exact`: from tokens. `shadow` and `unavailable`: without any, by right of the quota's specification. */
  readonly how: 'exact' | 'shadow' | 'unavailable'
}

/** Why a request was admitted. */
export type AdmissionBasis = TakenHow

export interface QuotaCounts {
  shadow: number
  unavailable: number
}

/**
 * A member's decision. Times in milliseconds; `resetMs`: until the bucket is full again, `nextMs`: until one more token is there;
 * `windowMs`: in which an empty bucket fills. `quota`: the one that is used up, of those that were asked for.
 */
export type Admission =
  | {
      readonly admitted: true
      readonly taken: number
      readonly remaining: number
      readonly limit: number
      readonly resetMs: number
      readonly how: AdmissionBasis
      readonly nextMs?: number
      readonly windowMs?: number
    }
  | {
      readonly admitted: false
      readonly retryAfterMs: number
      readonly remaining: number
      readonly limit: number
      readonly resetMs: number
      readonly quota?: string
      readonly windowMs?: number
    }

export interface AdmitOptions extends WaitOptions {
  /** One of the quota's `plans`, under which the key has its limit. */
  readonly plan?: string | undefined
}

/** What is there under a key of a `perKey` quota. `limit`: the most at once; `resetMs`: until all of it is there again. */
export interface KeyInfo {
  readonly remaining: number
  readonly limit: number
  readonly resetMs: number
}

export interface ReserveOptions extends AdmitOptions {
  /** Whose bucket. */
  readonly key: string
}

export interface QuotaItem {
  readonly quota: string
  readonly cost?: number | undefined
  readonly key?: string | null | undefined
  readonly plan?: string | undefined
}

/** What a quota is made of: bandwidths (a burst that is left out is as many as the tokens), and what else differs from the defaults. */
export interface QuotaInput extends Optional<Omit<QuotaSpec, 'bandwidths' | 'plans'>> {
  readonly bandwidths: readonly BandwidthInput[]
  readonly plans?: Readonly<Record<string, { readonly bandwidths: readonly BandwidthInput[] }>> | undefined
}

type Optional<T> = { readonly [Key in keyof T]?: T[Key] | undefined }

export type BandwidthInput = Omit<Bandwidth, 'burst'> & { readonly burst?: number | undefined }

export interface QuotaInfo extends QuotaSpec {
  readonly name: string
  readonly version: number
  readonly available: number
  readonly outstanding: number
}

export interface QuotaListOptions extends WaitOptions {
  readonly prefix?: string | undefined
  readonly after?: string | undefined
  /** Quotas a page: 1 to 1000, 100 by default. */
  readonly limit?: number | undefined
}

export interface QuotaPage {
  readonly quotas: readonly QuotaInfo[]
  readonly next: string | null
}

export interface TopKeysOptions extends WaitOptions {
  /** Keys at most: 1 to 1000, 20 by default. */
  readonly limit?: number | undefined
}

export interface TopKeys {
  readonly keys: readonly { readonly key: string; readonly ratePerS: number; readonly errorPerS: number }[]
  readonly totalPerS: number
}

/**
 * Who asks for most lately: weighted Space-Saving (Metwally, Agrawal and El Abbadi, 2005) with forward decay, over the keys of all quotas. Whoever is
 * not counted takes over the counter of the least, and what it held: so nobody who weighs more than a share of 1 / counters is ever
 * missing, however many others come by. weight <= counted <= weight + all / counters.
 */
import { LIMITS, utf8Bytes } from '@leasehold/protocol'
import { SECRET_BYTES, SipHash } from '../keyed/store/siphash.js'
import { type Counter, Counters } from './counter-heap.js'
import { Decay } from './forward-decay.js'

/** The keys of one quota. */
export interface TalkerGroup {
  readonly name: string
  readonly hash: number
  /** Of all its keys, counted or not; as weights are. */
  total: number
}

/** A Misra-Gries summary of one member: rate <= what a key has <= rate + error, and a key that is not in it has at most the error. Tokens a second. */
export interface Summary {
  readonly errorPerS: number
  /** Heaviest first. */
  readonly rows: readonly (readonly [quota: string, key: string, ratePerS: number])[]
  readonly totals: readonly (readonly [quota: string, ratePerS: number])[]
}

export class SpaceSaving {
  readonly #counters: Counters<TalkerGroup>
  readonly #decay: Decay
  readonly #beganMs: number
  readonly #groups = new Map<string, TalkerGroup>()
  readonly #secret: SipHash
  /** A secret factor for each place in a key (multilinear hashing): nobody can choose keys that are slow to tell apart. */
  readonly #factors: Int32Array

  /** No result depends on `secret`. */
  constructor(counters: number, halfLifeMs: number, nowMs: number, secret: Uint8Array = new Uint8Array(SECRET_BYTES)) {
    this.#counters = new Counters(counters)
    this.#decay = new Decay(halfLifeMs, nowMs)
    this.#beganMs = nowMs
    this.#secret = new SipHash(secret)
    this.#factors = new Int32Array(LIMITS.quotaKeyBytesMax).map((_, at) => this.#secret.of(String(at)).low)
  }

  group(name: string): TalkerGroup {
    const known = this.#groups.get(name)
    if (known !== undefined) return known
    const group = { name, hash: this.#secret.of(name).high | 0, total: 0 }
    this.#groups.set(name, group)
    return group
  }

  /** Forgets those of quotas that are no more, or have no keys any more. */
  keep(isKeyed: (quota: string) => boolean): void {
    for (const [name, group] of this.#groups) {
      if (isKeyed(name)) continue
      this.#groups.delete(name)
      this.#counters.forget(group)
    }
  }

  add(group: TalkerGroup, key: string, tokens: number, nowMs: number): void {
    const stale = this.#decay.rebase(nowMs)
    if (stale > 1) this.#divide(stale)
    const weight = tokens * this.#decay.factorAt(nowMs)
    group.total += weight
    let { hash } = group
    for (let at = 0; at < key.length; at++) hash = (hash + Math.imul(this.#factors[at]!, key.charCodeAt(at) + 1)) | 0
    this.#counters.add(group, key, hash, weight)
  }

  /** The heaviest of all quotas: at most so many, and with so many bytes of names and keys. */
  summary(most: number, bytesMax: number, nowMs: number): Summary {
    const perS = this.#perSecond(nowMs)
    const all = this.#counters.sorted()
    const shown: Counter<TalkerGroup>[] = []
    const groups = new Set<TalkerGroup>()
    let bytes = 0
    for (const counter of all) {
      const { group, key } = counter
      bytes += ROW_BYTES + utf8Bytes(key) + (groups.has(group) ? 0 : ROW_BYTES + utf8Bytes(group.name))
      if (shown.length === most || bytes > bytesMax) break
      shown.push(counter)
      groups.add(group)
    }
    // Of whoever is not shown: the first of them, or one who has no counter at all.
    const beyond = all[shown.length]?.weight ?? this.#counters.least
    const rows = shown.map(({ group, key, weight }) => [group.name, key, (weight - beyond) * perS] as const)
    const totals = [...groups].map(({ name, total }) => [name, total * perS] as const)
    return { errorPerS: beyond * perS, rows, totals }
  }

  /** What a stored weight comes to, a second: over the time that it has gathered in, where that is less than it remembers. */
  #perSecond(nowMs: number): number {
    const { meanMs } = this.#decay
    const agedMs = Math.max(1_000, nowMs - this.#beganMs)
    return 1_000 / (this.#decay.factorAt(nowMs) * meanMs * (1 - Math.exp(-agedMs / meanMs)))
  }

  #divide(by: number): void {
    this.#counters.divide(by)
    for (const group of this.#groups.values()) group.total /= by
  }
}

/** Of a row, beside its texts. */
const ROW_BYTES = 24

export interface Talker {
  readonly key: string
  readonly ratePerS: number
  readonly errorPerS: number
}

/** Summaries of several members as one, for one quota: rates and errors add up (Agarwal and others, 2012). Heaviest first. */
export function mergeSummaries(summaries: readonly Summary[], quota: string, most: number) {
  const sums = new Map<string, number>()
  let errorPerS = 0
  let totalPerS = 0
  for (const { errorPerS: error, rows, totals } of summaries) {
    errorPerS += error
    for (const [name, key, ratePerS] of rows) if (name === quota) sums.set(key, (sums.get(key) ?? 0) + ratePerS)
    for (const [name, ratePerS] of totals) if (name === quota) totalPerS += ratePerS
  }
  const sorted = [...sums].sort(([one, a], [other, b]) => b - a || (one < other ? -1 : 1)).slice(0, most)
  const keys = sorted.map(([key, ratePerS]): Talker => ({ key, ratePerS: ratePerS + errorPerS, errorPerS }))
  return { keys, totalPerS }
}

/**
 * Rendezvous hashing: a deterministic pseudo-random score for each pair of a tenant and a worker or zone name.
 *
 * Every JavaScript engine must compute bit-identical scores, so this file avoids Math.log and other functions whose
 * results are implementation-defined.
 */

const LANE_A = 0x01000193
const LANE_B = 0x5bd1e995

/** Hashes a string's UTF-16 code units into two 32-bit lanes, stored at `at` and `at + 1`. */
export function hashInto(text: string, lanes: Int32Array, at: number): void {
  let a = 0x811c9dc5 | 0
  let b = 0x2545f491 | 0
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i)
    a = Math.imul(a ^ unit, LANE_A)
    b = Math.imul(b ^ unit, LANE_B) + (a >>> 15)
  }
  lanes[at] = mix(a ^ text.length)
  lanes[at + 1] = mix(b ^ a)
}

/** The MurmurHash3 finalizer (Appleby): every input bit affects every output bit. */
function mix(lane: number): number {
  let h = lane ^ (lane >>> 16)
  h = Math.imul(h, 0x85ebca6b)
  h ^= h >>> 13
  h = Math.imul(h, 0xc2b2ae35)
  return h ^ (h >>> 16)
}

const KNOTS = 4_096
/** Interpolation table of -log2(1 - i / KNOTS). The last entry is a finite substitute for infinity. */
export const SURVIVAL: Float64Array = Float64Array.from({ length: KNOTS + 1 }, (_, i) =>
  i < KNOTS ? 12 - log2(KNOTS - i) : 14,
)

/** Computes log2 bit by bit, using only arithmetic that IEEE 754 defines exactly. */
function log2(integer: number): number {
  let x = integer
  let result = 0
  for (; x >= 2; x /= 2) result++
  for (let bit = 0.5; bit > 2 ** -44; bit /= 2) {
    x *= x
    if (x < 2) continue
    x /= 2
    result += bit
  }
  return result
}

/** Converts 52 hash bits to an exponentially distributed score with rate 1, in units of ln 2. */
function toScore(high: number, low: number): number {
  const position = ((high >>> 0) * 2 ** -32 + (low >>> 12) * 2 ** -52) * KNOTS
  const knot = position | 0
  const from = SURVIVAL[knot]!
  return from + (position - knot) * (SURVIVAL[knot + 1]! - from)
}

/** Rendezvous-hash scores ("draws") of a fixed list of names, for one tenant at a time. */
export class Draws {
  readonly #lanes: Int32Array
  readonly #layer = new Int32Array(2)
  readonly #tenant = new Int32Array(2)

  /** `layer` salts the hash. */
  constructor(names: readonly string[], layer: string) {
    hashInto(layer, this.#layer, 0)
    this.#lanes = new Int32Array(2 * names.length)
    for (let i = 0; i < names.length; i++) hashInto(names[i]!, this.#lanes, 2 * i)
  }

  /** Selects the tenant for subsequent calls. */
  seat(tenant: string): void {
    hashInto(tenant, this.#tenant, 0)
    this.#tenant[0]! ^= this.#layer[0]!
    this.#tenant[1]! ^= this.#layer[1]!
  }

  /** The score of the name at `index`: exponentially distributed with rate 1. The lowest score ranks first. */
  of(index: number): number {
    const a = mix(this.#tenant[0]! ^ this.#lanes[2 * index]!)
    const high = mix((this.#tenant[1]! ^ this.#lanes[2 * index + 1]!) + a)
    return toScore(high, Math.imul(a, 0x9e3779b1) ^ high)
  }

  /** Fills `into` with the indexes of the names, sorted by score. Ties keep the list's order. */
  order(into: Int32Array): void {
    for (let index = 0; index < into.length; index++) {
      const score = this.of(index)
      let at = index
      for (; at > 0 && this.of(into[at - 1]!) > score; at--) into[at] = into[at - 1]!
      into[at] = index
    }
  }
}

/**
 * The chance in a deal, which is none: what a tenant draws for a worker or a zone is a function of their names alone.
 *
 * Every engine must come to the same result, to the last bit: nothing here calls Math.log or its like, which may differ between engines.
 */

const LANE_A = 0x01000193
const LANE_B = 0x5bd1e995

/** Two 32-bit lanes over the UTF-16 units of a text, mixed at the end. */
function hashOf(text: string, lanes: Int32Array, at: number): void {
  let a = 0x811c9dc5 | 0
  let b = 0x2545f491 | 0
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i)
    a = Math.imul(a ^ unit, LANE_A)
    b = Math.imul(b ^ unit, LANE_B) + (a >>> 15)
  }
  lanes[at] = mixed(a ^ text.length)
  lanes[at + 1] = mixed(b ^ a)
}

/** The avalanche step of Appleby's MurmurHash3: every bit of the input counts for every bit of the output. */
function mixed(lane: number): number {
  let h = lane ^ (lane >>> 16)
  h = Math.imul(h, 0x85ebca6b)
  h ^= h >>> 13
  h = Math.imul(h, 0xc2b2ae35)
  return h ^ (h >>> 16)
}

const KNOTS = 4_096
/** -log2(1 - i / KNOTS) at the knots; the last one stands for the far end, which is infinite. */
const SURVIVAL = survivals()

function survivals(): Float64Array {
  const table = new Float64Array(KNOTS + 1)
  for (let i = 0; i < KNOTS; i++) table[i] = 12 - log2(KNOTS - i)
  table[KNOTS] = 14
  return table
}

/** Bit by bit, with nothing but products: these are the same everywhere. */
function log2(whole: number): number {
  let x = whole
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

/** An exponential draw with rate 1 (in units of ln 2), out of 52 bits. */
function drawOf(high: number, low: number): number {
  const spot = ((high >>> 0) * 2 ** -32 + (low >>> 12) * 2 ** -52) * KNOTS
  const knot = spot | 0
  const from = SURVIVAL[knot]!
  return from + (spot - knot) * (SURVIVAL[knot + 1]! - from)
}

/** Of one list of names, tenant by tenant. */
export class Draws {
  readonly #lanes: Int32Array
  readonly #layer = new Int32Array(2)
  readonly #tenant = new Int32Array(2)

  /** `layer` makes other draws of the same names. */
  constructor(names: readonly string[], layer: string) {
    hashOf(layer, this.#layer, 0)
    this.#lanes = new Int32Array(2 * names.length)
    for (let i = 0; i < names.length; i++) hashOf(names[i]!, this.#lanes, 2 * i)
  }

  /** Draws are this tenant's from now on. */
  seat(tenant: string): void {
    hashOf(tenant, this.#tenant, 0)
    this.#tenant[0]! ^= this.#layer[0]!
    this.#tenant[1]! ^= this.#layer[1]!
  }

  /** For the name at `index`: exponential, with rate 1. The least comes first. */
  of(index: number): number {
    const a = mixed(this.#tenant[0]! ^ this.#lanes[2 * index]!)
    const high = mixed((this.#tenant[1]! ^ this.#lanes[2 * index + 1]!) + a)
    return drawOf(high, Math.imul(a, 0x9e3779b1) ^ high)
  }

  /** All names in this tenant's order. Equal draws: in the order of the list. */
  order(into: Int32Array): void {
    for (let index = 0; index < into.length; index++) {
      const draw = this.of(index)
      let at = index
      for (; at > 0 && this.of(into[at - 1]!) > draw; at--) into[at] = into[at - 1]!
      into[at] = index
    }
  }
}

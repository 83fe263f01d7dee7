/**
 * SipHash-1-3 (Aumasson and Bernstein, 2012) over the UTF-16 code units of a string. Without the secret, a client
 * cannot craft a key that collides with another and so use up its limit. 64-bit words are pairs of 32-bit integers.
 */

export const SECRET_BYTES = 16

export class SipHash {
  readonly secret: Uint8Array
  readonly #k: Int32Array
  readonly #v = new Int32Array(8)
  /** The two halves of the last hash, unsigned. They are never both 0, which marks an empty cell in a table. */
  high = 0
  low = 0

  constructor(secret: Uint8Array) {
    if (secret.length !== SECRET_BYTES) throw new RangeError(`a secret has ${SECRET_BYTES} bytes, not ${secret.length}`)
    this.secret = secret
    const view = new DataView(secret.buffer, secret.byteOffset, secret.length)
    this.#k = Int32Array.from([0, 4, 8, 12], (at) => view.getInt32(at, true))
  }

  /** Hashes `text` into `high` and `low`, without allocating. */
  hash(text: string): this {
    const v = this.#v
    const k0l = this.#k[0]!
    const k0h = this.#k[1]!
    const k1l = this.#k[2]!
    const k1h = this.#k[3]!
    v[0] = k0l ^ 0x70736575
    v[1] = k0h ^ 0x736f6d65
    v[2] = k1l ^ 0x6e646f6d
    v[3] = k1h ^ 0x646f7261
    v[4] = k0l ^ 0x6e657261
    v[5] = k0h ^ 0x6c796765
    v[6] = k1l ^ 0x79746573
    v[7] = k1h ^ 0x74656462
    const { length } = text
    let at = 0
    for (; at + 4 <= length; at += 4) {
      const low = text.charCodeAt(at) | (text.charCodeAt(at + 1) << 16)
      this.#absorb(low, text.charCodeAt(at + 2) | (text.charCodeAt(at + 3) << 16))
    }
    // The last word holds the remaining code units and the length, so trailing zeros change the hash.
    this.#absorb(unitAt(text, at) | (unitAt(text, at + 1) << 16), unitAt(text, at + 2) | (length << 16))
    v[4]! ^= 0xff
    for (let round = 0; round < 3; round++) sipRound(v)
    this.low = (v[0]! ^ v[2]! ^ v[4]! ^ v[6]!) >>> 0
    this.high = (v[1]! ^ v[3]! ^ v[5]! ^ v[7]!) >>> 0
    if (this.low === 0 && this.high === 0) this.low = 1
    return this
  }

  #absorb(low: number, high: number): void {
    const v = this.#v
    v[6]! ^= low
    v[7]! ^= high
    sipRound(v)
    v[0]! ^= low
    v[1]! ^= high
  }
}

const unitAt = (text: string, at: number): number => (at < text.length ? text.charCodeAt(at) : 0)

/** Words are (low, high) pairs: v0 at 0, v1 at 2, v2 at 4, v3 at 6. */
function sipRound(v: Int32Array): void {
  // Array destructuring would use an iterator, which is slower than the whole round.
  let v0l = v[0]!
  let v0h = v[1]!
  let v1l = v[2]!
  let v1h = v[3]!
  let v2l = v[4]!
  let v2h = v[5]!
  let v3l = v[6]!
  let v3h = v[7]!
  // v0 += v1; v1 = rotl(v1, 13) ^ v0; v0 = rotl(v0, 32)
  let sum = (v0l >>> 0) + (v1l >>> 0)
  v0h = (v0h + v1h + (sum > 0xffff_ffff ? 1 : 0)) | 0
  v0l = sum | 0
  let low = (v1l << 13) | (v1h >>> 19)
  v1h = ((v1h << 13) | (v1l >>> 19)) ^ v0h
  v1l = low ^ v0l
  let swap = v0l
  v0l = v0h
  v0h = swap
  // v2 += v3; v3 = rotl(v3, 16) ^ v2
  sum = (v2l >>> 0) + (v3l >>> 0)
  v2h = (v2h + v3h + (sum > 0xffff_ffff ? 1 : 0)) | 0
  v2l = sum | 0
  low = (v3l << 16) | (v3h >>> 16)
  v3h = ((v3h << 16) | (v3l >>> 16)) ^ v2h
  v3l = low ^ v2l
  // v0 += v3; v3 = rotl(v3, 21) ^ v0
  sum = (v0l >>> 0) + (v3l >>> 0)
  v0h = (v0h + v3h + (sum > 0xffff_ffff ? 1 : 0)) | 0
  v0l = sum | 0
  low = (v3l << 21) | (v3h >>> 11)
  v3h = ((v3h << 21) | (v3l >>> 11)) ^ v0h
  v3l = low ^ v0l
  // v2 += v1; v1 = rotl(v1, 17) ^ v2; v2 = rotl(v2, 32)
  sum = (v2l >>> 0) + (v1l >>> 0)
  v2h = (v2h + v1h + (sum > 0xffff_ffff ? 1 : 0)) | 0
  v2l = sum | 0
  low = (v1l << 17) | (v1h >>> 15)
  v1h = ((v1h << 17) | (v1l >>> 15)) ^ v2h
  v1l = low ^ v2l
  swap = v2l
  v2l = v2h
  v2h = swap
  v[0] = v0l
  v[1] = v0h
  v[2] = v1l
  v[3] = v1h
  v[4] = v2l
  v[5] = v2h
  v[6] = v3l
  v[7] = v3h
}

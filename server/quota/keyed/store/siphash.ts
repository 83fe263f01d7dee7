/**
 * SipHash-1-3 (Aumasson and Bernstein, 2012) over the UTF-16 code units of a string. Without the secret, a client
 * cannot craft a key that collides with another and so use up its limit. 64-bit words are pairs of 32-bit integers.
 */

export const SECRET_BYTES = 16

export class SipHash {
  readonly secret: Uint8Array
  readonly #k: Int32Array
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
    // The state stays in local variables, so that it fits in registers. Each word has a low and a high half.
    const k = this.#k
    let v0l = k[0]! ^ 0x70736575
    let v0h = k[1]! ^ 0x736f6d65
    let v1l = k[2]! ^ 0x6e646f6d
    let v1h = k[3]! ^ 0x646f7261
    let v2l = k[0]! ^ 0x6e657261
    let v2h = k[1]! ^ 0x6c796765
    let v3l = k[2]! ^ 0x79746573
    let v3h = k[3]! ^ 0x74656462
    const lastWord = text.length >> 2
    // One round for each word of the message, and then three that absorb nothing.
    for (let word = 0; word <= lastWord + 3; word++) {
      const at = 4 * word
      const ml = unitAt(text, at) | (unitAt(text, at + 1) << 16)
      // The last word holds the remaining code units and the length, so trailing zeros change the hash.
      const mh = unitAt(text, at + 2) | ((word === lastWord ? text.length : unitAt(text, at + 3)) << 16)
      if (word === lastWord + 1) v2l ^= 0xff
      v3l ^= ml
      v3h ^= mh
      // v0 += v1; v1 = rotl(v1, 13) ^ v0; v0 = rotl(v0, 32)
      let low = (v0l + v1l) | 0
      v0l = (v0h + v1h + carry(v0l, v1l, low)) | 0
      v0h = low
      low = ((v1l << 13) | (v1h >>> 19)) ^ v0h
      v1h = ((v1h << 13) | (v1l >>> 19)) ^ v0l
      v1l = low
      // v2 += v3; v3 = rotl(v3, 16) ^ v2
      low = (v2l + v3l) | 0
      v2h = (v2h + v3h + carry(v2l, v3l, low)) | 0
      v2l = low
      low = ((v3l << 16) | (v3h >>> 16)) ^ v2l
      v3h = ((v3h << 16) | (v3l >>> 16)) ^ v2h
      v3l = low
      // v0 += v3; v3 = rotl(v3, 21) ^ v0
      low = (v0l + v3l) | 0
      v0h = (v0h + v3h + carry(v0l, v3l, low)) | 0
      v0l = low
      low = ((v3l << 21) | (v3h >>> 11)) ^ v0l
      v3h = ((v3h << 21) | (v3l >>> 11)) ^ v0h
      v3l = low
      // v2 += v1; v1 = rotl(v1, 17) ^ v2; v2 = rotl(v2, 32)
      low = (v2l + v1l) | 0
      v2l = (v2h + v1h + carry(v2l, v1l, low)) | 0
      v2h = low
      low = ((v1l << 17) | (v1h >>> 15)) ^ v2h
      v1h = ((v1h << 17) | (v1l >>> 15)) ^ v2l
      v1l = low
      v0l ^= ml
      v0h ^= mh
    }
    this.low = (v0l ^ v1l ^ v2l ^ v3l) >>> 0
    this.high = (v0h ^ v1h ^ v2h ^ v3h) >>> 0
    if (this.low === 0 && this.high === 0) this.low = 1
    return this
  }
}

const unitAt = (text: string, at: number): number => (at < text.length ? text.charCodeAt(at) : 0)

/** The carry out of the 32-bit addition a + b = sum. A comparison would be a branch that cannot be predicted. */
const carry = (a: number, b: number, sum: number): number => ((a & b) | ((a | b) & ~sum)) >>> 31

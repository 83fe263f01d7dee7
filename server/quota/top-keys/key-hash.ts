/** Hashes keys for the sketches. It is multilinear with secret factors, so clients cannot craft keys that collide. */
import { LIMITS } from '@leasehold/protocol'
import { SipHash } from '../keyed/store/siphash.js'

export class KeyHash {
  readonly #hash: SipHash
  /** One factor per character position. */
  readonly #factors: Int32Array

  constructor(secret: Uint8Array) {
    this.#hash = new SipHash(secret)
    this.#factors = new Int32Array(LIMITS.quotaKeyBytesMax).map((_, at) => this.#hash.hash(String(at)).low)
  }

  ofQuota(name: string): number {
    return this.#hash.hash(name).high | 0
  }

  ofKey(quotaHash: number, key: string): number {
    let hash = quotaHash
    for (let at = 0; at < key.length; at++) hash = (hash + Math.imul(this.#factors[at]!, key.charCodeAt(at) + 1)) | 0
    return hash
  }
}

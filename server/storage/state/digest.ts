/**
 * An additive digest of all state rows: the sum of their scrambled checksums. It can be updated one row at a time, in
 * any order, without reading other rows. It shows that a row is wrong, missing or stale, but not which one.
 */

/** Scrambles 32 bits (the finalizer of MurmurHash3, Austin Appleby, public domain). */
function scramble(bits: number): number {
  let h = bits
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return h ^ (h >>> 16)
}

/**
 * Converts a row's checksum to its digest tag, which is never 0 because 0 means "not on disk". Tags are signed because
 * V8 stores signed 32-bit integers inline, and would allocate a heap number per row for larger values.
 */
export function toDigestTag(checksum: number): number {
  return checksum | 0 || 1
}

export class Digest {
  rows = 0
  #low = 0
  #high = 0

  get digestLow(): number {
    return this.#low >>> 0
  }
  get digestHigh(): number {
    return this.#high >>> 0
  }

  add(tag: number): void {
    this.rows += 1
    this.#low = (this.#low + scramble(tag)) | 0
    this.#high = (this.#high + scramble(tag ^ 0x5bd1e995)) | 0
  }

  remove(tag: number): void {
    this.rows -= 1
    this.#low = (this.#low - scramble(tag)) | 0
    this.#high = (this.#high - scramble(tag ^ 0x5bd1e995)) | 0
  }

  matches(expected: { rows: number; digestLow: number; digestHigh: number }): boolean {
    return (
      this.rows === expected.rows && this.digestLow === expected.digestLow && this.digestHigh === expected.digestHigh
    )
  }
}

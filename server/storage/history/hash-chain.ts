/**
 * The history's hash chain: hash = SHA-256(previous hash || canonical bytes of the event). Each event has its own
 * hash, so a page can be verified in any language. The first event's previous hash is 32 zero bytes.
 */
import { hash } from 'node:crypto'

export const HASH_BYTES = 32
export const NO_HASH: Uint8Array = new Uint8Array(HASH_BYTES)

export function sha256(bytes: Uint8Array): Uint8Array {
  return hash('sha256', bytes, 'buffer')
}

export function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex')
}

/** Computes the chain one event at a time. */
export class HashChain {
  #scratch = Buffer.alloc(HASH_BYTES + 1_024)
  /** The last hash in lower-case hex. */
  head: string

  constructor(head: string) {
    this.head = head
    this.#scratch.write(head, 0, 'hex')
  }

  /** Appends an event's canonical bytes and returns its hash in hex. */
  add(canonical: Uint8Array): string {
    const length = HASH_BYTES + canonical.length
    if (length > this.#scratch.length) {
      const larger = Buffer.alloc(length * 2)
      this.#scratch.copy(larger, 0, 0, HASH_BYTES)
      this.#scratch = larger
    }
    this.#scratch.set(canonical, HASH_BYTES)
    this.head = hash('sha256', this.#scratch.subarray(0, length), 'hex')
    this.#scratch.write(this.head, 0, 'hex')
    return this.head
  }
}

/** A source of randomness. The simulator injects a seeded one. */
export interface Random {
  /** Uniform in [0, 1). */
  next(): number
  /** Unpredictable bytes, for identities. */
  bytes(count: number): Uint8Array
}

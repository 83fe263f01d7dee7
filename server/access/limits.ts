/** Limits of finding out who asks. Those of keys and roles are the protocol's. */
export const ACCESS_LIMITS = {
  /** Credentials that wait for the check of their signature, or for the leader's word. */
  checksMax: 8_192,

  // tokens
  /** Whose signature need not be checked again. */
  tokensKeptMax: 10_000,
  issuerKeysMax: 64,
  issuerLookMs: 5_000,
  /** By so much the issuer's clock may be ahead. No token is good beyond its end. */
  issuerAheadS: 60,

  // wrong credentials: so often the log says how many came from where, of so many addresses
  wrongSayMs: 10_000,
  wrongAddressesMax: 32,

  /** Between two tries to put in the key of a file, and how long one may wait for its turn. */
  firstKeyAgainMs: 250,
  firstKeyWithinMs: 2_000,
} as const

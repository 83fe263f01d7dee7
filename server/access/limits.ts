/** Limits of authentication. The limits on keys and roles are in the protocol package. */
export const ACCESS_LIMITS = {
  /** Credentials waiting for a signature check or a read barrier. */
  pendingChecksMax: 8_192,

  /** Size of the cache of verified JWTs. */
  cachedTokensMax: 10_000,
  issuerKeysMax: 64,
  issuerReloadMs: 5_000,
  /** How far the issuer's clock may be ahead. It does not extend a JWT's expiry. */
  issuerClockSkewS: 60,

  /** How often the counts of bad credentials are logged. */
  failureLogMs: 10_000,
  /** Addresses counted separately in one interval. The rest share one count. */
  failureAddressesMax: 32,

  /** Delay between attempts to install the key from a file. */
  bootstrapKeyRetryMs: 250,
  /** Deadline of one such attempt. */
  bootstrapKeyTimeoutMs: 2_000,
} as const

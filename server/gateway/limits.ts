/** Size limits and timeouts of the gateway port. */

export const GATEWAY_LIMITS = {
  connectionsMax: 4_096,
  /** Above what the shipped configurations accept from a user, who could otherwise make a check fail open. */
  headerBytesMax: 131_072,
  urlBytesMax: 2_048,
  /** Parsed URLs to cache. A gateway's configuration has only a few. */
  rulesCachedMax: 1_024,
  /** Entries of X-Forwarded-For that are examined, from the right. */
  forwardedHopsMax: 16,
  secretLengthMin: 32,
  secretsMax: 2,

  /** Default time for a decision, as in the library's middleware. */
  timeoutMs: 250,
  timeoutMsMax: 10_000,
  requestMs: 10_000,
  checkConnectionsMs: 1_000,
  /** Longer than the idle timeouts of nginx, Traefik and Caddy, so that the gateway closes a connection first. */
  keepAliveMs: 130_000,
  /** At shutdown, how long to wait for checks in flight. */
  drainMs: 500,
} as const

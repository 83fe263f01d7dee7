/**
 * The connection under a session: a WebSocket in production (http/), an in-memory pair in simulations and in the
 * client's testing entry point.
 */
export interface Socket {
  /**
   * Queues one binary message. Must not throw, even after the connection has closed. `onSent` is called asynchronously
   * once the whole message has been written, and never if the connection closes first.
   */
  send(bytes: Uint8Array, onSent?: () => void): void
  /** Closes with a WebSocket code, after the queued messages have been sent. Idempotent. */
  close(code: number, reason: string): void
  /** Destroys the connection of a peer that does not read. */
  drop(): void
  /** Bytes queued and not yet written. */
  readonly bufferedBytes: number
  /** Messages queued and not yet written, if each takes memory besides its bytes. */
  readonly bufferedMessages?: number
  /** Stops reading. A message or two may still arrive. */
  pause(): void
  resume(): void
}

/** The callbacks by which a connection drives its session. */
export interface SocketHandle {
  /** A text message is passed as a string, and is rejected. */
  message(data: Uint8Array | string): void
  /** The send buffer has shrunk, so reading may resume. */
  drained(): void
  /** The connection has closed. Idempotent. */
  closed(): void
}

/** WebSocket close codes (RFC 6455, section 7.4.1, and the IANA registry). */
export const CLOSE = {
  normal: 1000,
  goingAway: 1001,
  protocolError: 1002,
  unsupported: 1003,
  policy: 1008,
  tooBig: 1009,
  internal: 1011,
  tryAgainLater: 1013,
} as const

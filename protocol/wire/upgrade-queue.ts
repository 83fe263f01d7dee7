/** Constants of the upgrade queue ("line"), which holds clients when more connect than a member can accept at once. */

/**
 * A client that sends this header with its WebSocket upgrade receives periodic `102 Processing` responses while it is
 * queued. Without them, it could mistake the member for dead.
 */
export const LINE_HEADER = 'leasehold-line'

/** Offered in ALPN alongside HTTP, but never selected. It reveals session clients before the costly handshake. */
export const LINE_PROTOCOL = 'leasehold-line'

/** How long a client waits after a `102 Processing` for the next one, or for the upgrade. */
export const LINE_WORD_MS = 15_000

/**
 * How long a client with no other endpoint waits for the first response. The server cannot respond while the connection
 * is in the kernel's accept queue or awaits its TLS handshake.
 */
export const LINE_FIRST_WORD_MS = 60_000

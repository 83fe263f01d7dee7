/**
 * Frames a server's binary WebSocket message in one buffer (RFC 6455, section 5.2). `ws` writes the header and the
 * payload separately, which for a few replies takes 60% longer than copying them and writing once.
 */

/** Larger messages are not worth copying, and pool maps are shared between sessions. */
export const SMALL_MESSAGE_BYTES_MAX = 2_048

const FINAL_BINARY = 0x82
/** In place of a length from 126 up, which then follows in 16 bits. */
const LONG_LENGTH = 126

/** A message that will wait in a queue gets its own memory. Otherwise each could keep a slab of Node's pool alive. */
export function smallMessage(payload: Uint8Array, willWait: boolean): Buffer {
  const { length } = payload
  const headBytes = length < LONG_LENGTH ? 2 : 4
  const message = willWait ? Buffer.allocUnsafeSlow(headBytes + length) : Buffer.allocUnsafe(headBytes + length)
  message[0] = FINAL_BINARY
  message[1] = Math.min(length, LONG_LENGTH)
  if (length >= LONG_LENGTH) message.writeUInt16BE(length, 2)
  message.set(payload, headBytes)
  return message
}

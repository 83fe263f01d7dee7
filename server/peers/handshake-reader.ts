/** Reads the handshake at the start of a connection, in bounded memory and time however slowly it arrives. */
import type { Socket } from 'node:net'
import type { Clock } from '../ports/index.js'
import { decodeGreeting, type Greeting, greetingBytes, HandshakeError } from './handshake.js'

export interface Greeted {
  readonly greeting: Greeting
  /** Bytes that followed the handshake. Consume them within the callback, because the socket is flowing. */
  readonly rest: Uint8Array
}

/**
 * Calls `done` once, with the handshake or with an error, in which case the socket is destroyed. Returns a function
 * that cancels without calling it. The socket must not have been read yet. If `lookupTimeoutMs` is positive, the socket
 * has that long for its DNS lookup, and `timeoutMs` starts afterwards.
 */
export function readGreeting(
  socket: Socket,
  clock: Clock,
  withinMs: number,
  done: (outcome: Greeted | Error) => void,
  lookUpMs = 0,
): () => void {
  let pieces: Buffer[] = []
  let held = 0
  /** The handshake's length, once known. From then on, chunks are not concatenated until all of it has arrived. */
  let wanted: number | null = null
  const stop = (): void => {
    disarm()
    socket.off('data', data).off('end', ended).off('error', fail).off('close', ended).off('lookup', found)
    // A late error without a listener would crash the process.
    socket.on('error', () => {})
  }
  const fail = (error: Error): void => {
    stop()
    socket.destroy()
    done(error)
  }
  const ended = (): void => fail(new HandshakeError('closed the connection before the handshake'))
  const data = (chunk: Buffer): void => {
    pieces.push(chunk)
    held += chunk.length
    if (wanted !== null && held < wanted) return
    let greeted: Greeted
    try {
      const bytes = Buffer.concat(pieces, held)
      pieces = [bytes]
      wanted = greetingBytes(bytes)
      if (wanted === null || held < wanted) return
      greeted = { greeting: decodeGreeting(bytes.subarray(0, wanted)), rest: bytes.subarray(wanted) }
    } catch (error) {
      fail(error as Error)
      return
    }
    stop()
    done(greeted)
  }
  const late = (): void => fail(new HandshakeError(`sent no handshake within ${withinMs} ms`))
  const nameless = (): void => fail(new HandshakeError(`DNS lookup timed out after ${lookUpMs} ms`))
  const found = (): void => {
    disarm()
    disarm = clock.after(withinMs, late)
  }
  let disarm = lookUpMs > 0 ? clock.after(lookUpMs, nameless) : clock.after(withinMs, late)
  if (lookUpMs > 0) socket.on('lookup', found)
  socket.on('data', data).on('end', ended).on('error', fail).on('close', ended)
  return stop
}

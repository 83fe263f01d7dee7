/**
 * Minimal gRPC client over Node's HTTP/2, with unary calls and bidirectional streams. It has no retries or deadlines:
 * failures go straight to the caller.
 */
import { once } from 'node:events'
import { type ClientHttp2Session, type ClientHttp2Stream, connect } from 'node:http2'

const HEAD_BYTES = 5
const MESSAGE_BYTES_MAX = 1 << 20

function encodeFrame(message: Uint8Array): Buffer {
  const frame = Buffer.alloc(HEAD_BYTES + message.length)
  frame.writeUInt32BE(message.length, 1)
  frame.set(message, HEAD_BYTES)
  return frame
}

/** Splits a byte stream into messages. */
class FrameDecoder {
  #rest: Buffer = Buffer.alloc(0)

  push(chunk: Buffer): Buffer[] {
    const messages: Buffer[] = []
    let bytes = this.#rest.length === 0 ? chunk : Buffer.concat([this.#rest, chunk])
    while (bytes.length >= HEAD_BYTES) {
      const end = HEAD_BYTES + bytes.readUInt32BE(1)
      if (end > MESSAGE_BYTES_MAX) throw new Error('gRPC message is too long')
      if (bytes.length < end) break
      messages.push(bytes.subarray(HEAD_BYTES, end))
      bytes = bytes.subarray(end)
    }
    this.#rest = bytes
    return messages
  }
}

export class GrpcClient {
  readonly #session: ClientHttp2Session

  private constructor(session: ClientHttp2Session) {
    this.#session = session
    session.on('error', () => session.destroy())
  }

  static async open(url: string): Promise<GrpcClient> {
    const session = connect(url)
    try {
      await once(session, 'connect')
    } catch (error) {
      session.destroy()
      throw error
    }
    return new GrpcClient(session)
  }

  #stream(path: string): ClientHttp2Stream {
    return this.#session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
    })
  }

  /** Makes a unary call. Calls `onReply` once, with the reply or with null on failure. */
  call(path: string, message: Uint8Array, onReply: (reply: Buffer | null) => void): void {
    const stream = this.#stream(path)
    const frames = new FrameDecoder()
    let reply: Buffer | null = null
    let status = ''
    stream.on('data', (chunk: Buffer) => {
      for (const payload of frames.push(chunk)) reply = payload
    })
    stream.on('response', (headers) => {
      status = String(headers['grpc-status'] ?? status)
    })
    stream.on('trailers', (headers) => {
      status = String(headers['grpc-status'] ?? status)
    })
    stream.on('error', () => {})
    stream.on('close', () => onReply(status === '0' ? reply : null))
    stream.end(encodeFrame(message))
  }

  /** Opens a stream and returns its send function. Calls `received` with each incoming message. */
  stream(path: string, received: (message: Buffer) => void): (message: Uint8Array) => void {
    const stream = this.#stream(path)
    const frames = new FrameDecoder()
    stream.on('data', (chunk: Buffer) => {
      for (const payload of frames.push(chunk)) received(payload)
    })
    stream.on('error', () => {})
    let outgoing: Buffer[] = []
    return (message) => {
      outgoing.push(encodeFrame(message))
      if (outgoing.length > 1) return
      queueMicrotask(() => {
        stream.write(Buffer.concat(outgoing))
        outgoing = []
      })
    }
  }

  close(): void {
    this.#session.destroy()
  }
}

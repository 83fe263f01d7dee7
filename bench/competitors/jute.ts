/**
 * Minimal ZooKeeper client, for ephemeral nodes only. The wire format (jute) is length-prefixed frames of big-endian
 * fields. Requests are numbered by xid, and the server replies to each session in order.
 */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'

const OP = { create: 1, remove: 2, ping: 11 }
const PING_XID = -2
const EPHEMERAL = 1
const ANY_VERSION = -1
const ALL_PERMISSIONS = 31
const SESSION_MS = 30_000
const PING_EVERY_MS = 5_000
const FRAME_BYTES_MAX = 1 << 20

class Writer {
  #bytes: Buffer
  #offset = 4
  constructor(bytesMax: number) {
    this.#bytes = Buffer.alloc(bytesMax + 4)
  }
  int(value: number): this {
    this.#offset = this.#bytes.writeInt32BE(value, this.#offset)
    return this
  }
  long(value: bigint): this {
    this.#offset = this.#bytes.writeBigInt64BE(value, this.#offset)
    return this
  }
  bytes(value: Uint8Array): this {
    this.int(value.length)
    this.#bytes.set(value, this.#offset)
    this.#offset += value.length
    return this
  }
  text(value: string): this {
    return this.bytes(Buffer.from(value))
  }
  frame(): Buffer {
    this.#bytes.writeInt32BE(this.#offset - 4, 0)
    return this.#bytes.subarray(0, this.#offset)
  }
}

/** `error` is 0 on success, 1 if the connection was lost, and otherwise the server's error code. */
export type ReplyCallback = (error: number) => void

export class ZooKeeperSession {
  readonly #socket: Socket
  #rest: Buffer = Buffer.alloc(0)
  #xid = 1
  #pending = new Map<number, ReplyCallback>()
  #outgoing: Buffer[] = []
  #onHandshake: () => void = () => {}
  #open = false
  readonly #pings: NodeJS.Timeout

  private constructor(socket: Socket) {
    this.#socket = socket
    socket.setNoDelay(true)
    socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    socket.on('error', () => socket.destroy())
    socket.on('close', () => this.#onClose())
    this.#pings = setInterval(() => this.#write(new Writer(8).int(PING_XID).int(OP.ping).frame()), PING_EVERY_MS)
  }

  /** Rejects if the server closes the connection during the handshake, which it does until it is serving. */
  static async open(port: number): Promise<ZooKeeperSession> {
    const socket = connect(port, '127.0.0.1')
    await once(socket, 'connect')
    const session = new ZooKeeperSession(socket)
    const handshake = new Promise<void>((resolve, reject) => {
      session.#onHandshake = resolve
      socket.once('close', () => reject(new Error('ZooKeeper closed the connection during the handshake')))
    })
    socket.write(new Writer(64).int(0).long(0n).int(SESSION_MS).long(0n).bytes(new Uint8Array(16)).frame())
    await handshake
    return session
  }

  createEphemeral(path: string, onReply: ReplyCallback): void {
    const writer = this.#request(OP.create, path.length + 64, onReply)
    writer.text(path).text('x').int(1).int(ALL_PERMISSIONS).text('world').text('anyone').int(EPHEMERAL)
    this.#write(writer.frame())
  }

  remove(path: string, onReply: ReplyCallback): void {
    this.#write(
      this.#request(OP.remove, path.length + 32, onReply)
        .text(path)
        .int(ANY_VERSION)
        .frame(),
    )
  }

  #request(op: number, bytesMax: number, onReply: ReplyCallback): Writer {
    const xid = this.#xid++
    if (this.#socket.destroyed) setImmediate(onReply, 1)
    else this.#pending.set(xid, onReply)
    return new Writer(bytesMax).int(xid).int(op)
  }

  /** Coalesces the frames of one event-loop iteration into one write. */
  #write(frame: Buffer): void {
    this.#outgoing.push(frame)
    if (this.#outgoing.length > 1) return
    queueMicrotask(() => {
      this.#socket.write(Buffer.concat(this.#outgoing))
      this.#outgoing = []
    })
  }

  #onData(chunk: Buffer): void {
    let bytes = this.#rest.length === 0 ? chunk : Buffer.concat([this.#rest, chunk])
    while (bytes.length >= 4) {
      const end = 4 + bytes.readInt32BE(0)
      if (end < 4 || end > FRAME_BYTES_MAX) {
        this.#socket.destroy()
        return
      }
      if (bytes.length < end) break
      if (this.#open) this.#reply(bytes.readInt32BE(4), bytes.readInt32BE(16))
      else this.#onHandshake()
      this.#open = true
      bytes = bytes.subarray(end)
    }
    this.#rest = bytes
  }

  #reply(xid: number, error: number): void {
    const onReply = this.#pending.get(xid)
    this.#pending.delete(xid)
    onReply?.(error)
  }

  #onClose(): void {
    clearInterval(this.#pings)
    for (const onReply of this.#pending.values()) onReply(1)
    this.#pending.clear()
  }

  close(): void {
    this.#socket.destroy()
  }
}

/** An in-memory session socket. It passes frames directly to the server and records those it receives. */
import {
  decodePushes,
  decodeRefused,
  decodeReplies,
  decodeWelcome,
  encodeHello,
  FRAME_KIND,
  type Hello,
  openFrame,
  type Push,
  RequestFrameWriter,
  type Welcome,
  type WireReply,
} from '@leasehold/protocol'
import type { Sessions, Socket, SocketHandle } from '@leasehold/server/session'

export const hello = (from: Partial<Hello> = {}): Uint8Array =>
  encodeHello({
    clientName: 'billing',
    sessionId: '00112233445566778899aabbccddeeff',
    lowestUnanswered: 1,
    credential: null,
    ...from,
  })

export class Peer implements Socket {
  /** Null during `accept`, which may already reject and close the connection. */
  #handle: SocketHandle | null = null
  readonly frames: Uint8Array[] = []
  readonly replies: WireReply[] = []
  readonly pushes: Push[] = []
  welcome: Welcome | null = null
  refused: { code: number; detail: string } | null = null
  closedWith: number | null = null
  dropped = false
  paused = false
  bufferedBytes = 0
  readonly #unread: (() => void)[] = []
  readonly #writer = new RequestFrameWriter()

  constructor(sessions: Sessions, helloFrame: Uint8Array | null = hello()) {
    this.#handle = sessions.accept(this)
    if (helloFrame !== null) this.handle.message(helloFrame)
  }

  get handle(): SocketHandle {
    if (this.#handle === null) throw new Error('not accepted yet')
    return this.#handle
  }

  send(bytes: Uint8Array, onFlushed?: () => void): void {
    this.frames.push(bytes)
    if (onFlushed !== undefined) this.#unread.push(onFlushed)
    const { kind } = openFrame(bytes)
    if (kind === FRAME_KIND.welcome) this.welcome = decodeWelcome(bytes)
    else if (kind === FRAME_KIND.replies) this.replies.push(...decodeReplies(bytes))
    else if (kind === FRAME_KIND.pushes) this.pushes.push(...decodePushes(bytes))
    else if (kind === FRAME_KIND.refused) this.refused = decodeRefused(bytes)
  }
  /** Simulates the client reading everything sent so far. */
  read(): void {
    for (const onFlushed of this.#unread.splice(0)) onFlushed()
  }
  close(code: number): void {
    this.closedWith ??= code
    this.#handle?.closed()
  }
  drop(): void {
    this.dropped = true
    this.#handle?.closed()
  }
  pause(): void {
    this.paused = true
  }
  resume(): void {
    this.paused = false
  }

  /** Adds a request to the next frame. */
  addRequest(
    op: number,
    id: number,
    fields: readonly unknown[],
    options: { attempt?: number; remainingMs?: number } = {},
  ): this {
    this.#writer.add(op, options.attempt ?? 1, id, options.remainingMs ?? 10_000, fields)
    return this
  }
  /** Sends the frame. */
  sendFrame(): void {
    this.handle.message(this.#writer.take())
  }
  replyTo(id: number): WireReply | undefined {
    return this.replies.find((reply) => reply[0] === id)
  }
}

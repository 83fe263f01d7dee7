/**
 * One client's session: greeting, frames of requests in, frames of replies and pushes out. Whatever arrives that breaks
 * the contract ends this session with a word that says why. Must never throw into its socket, and never touch another one.
 */
import {
  decodeHello,
  ERRORS,
  type ErrorCode,
  encodePushes,
  encodeRefused,
  encodeWelcome,
  type Hello,
  LIMITS,
  ProtocolError,
  type Push,
} from '@leasehold/protocol'
import { type AuthContext, type Authenticate, type ReplySink, RequestDispatcher } from '../intake/index.js'
import { RejectionBatcher } from './rejection-batcher.js'
import { ReplyBuffer } from './reply-buffer.js'
import type { Sessions } from './sessions.js'
import { CLOSE, type Socket, type SocketHandle } from './socket.js'
import { isWatchOp, SessionWatches } from './watches.js'

export class Session implements SocketHandle, ReplySink {
  readonly #all: Sessions
  readonly #socket: Socket
  readonly #outbox = new ReplyBuffer()
  readonly #watches: SessionWatches
  readonly #thrift: RejectionBatcher
  readonly #send: (frame: Uint8Array) => void
  readonly #identify: Authenticate
  #lane: RequestDispatcher | null = null
  #pass: AuthContext | null = null
  /** Frames that came while the credential is being checked; null: none is. Reading has stopped, so they are few. */
  #early: Uint8Array[] | null = null
  #hello: Hello | null = null
  #paused = false
  /** Since when more waits to be sent than should; 0: it does not. */
  #stuckSinceMs = 0
  #closed = false
  readonly openedMs: number

  constructor(context: Sessions, socket: Socket, openedMs: number, authenticate: Authenticate) {
    this.#identify = authenticate
    this.#all = context
    this.#socket = socket
    this.openedMs = openedMs
    this.#watches = new SessionWatches(context, this)
    this.#thrift = new RejectionBatcher(context.intake, context.pausedSessions, () => this.flush())
    this.#send = (frame) => socket.send(frame)
  }

  /** Null before the greeting. */
  get hello(): Hello | null {
    return this.#hello
  }

  /** Null before the greeting. */
  get auth(): AuthContext | null {
    return this.#pass
  }

  /** Whether somebody waits in a queue here. */
  get hasWaiters(): boolean {
    return (this.#lane?.waiting ?? 0) > 0
  }

  message(data: Uint8Array | string): void {
    if (this.#closed) return
    try {
      if (typeof data === 'string')
        this.reject('INVALID_ARGUMENT', 'frame: must be binary, not text', CLOSE.unsupported)
      else if (data.byteLength > LIMITS.frameBytesMax)
        this.reject('TOO_LARGE', `frame: ${data.byteLength} bytes, at most ${LIMITS.frameBytesMax}`, CLOSE.tooBig)
      else if (this.#early !== null) this.#early.push(Uint8Array.from(data))
      else if (this.#lane === null) this.#greet(decodeHello(data))
      else this.#requests(data, this.#lane)
    } catch (error) {
      this.#failed(error)
    }
  }

  drained(): void {
    if (!this.#closed) this.#pace()
  }

  /** Now and then: a peer that has not read for long is gone, whatever its connection says. */
  tick(nowMs: number): void {
    if (!this.congested) this.#stuckSinceMs = 0
    else if (this.#stuckSinceMs === 0) this.#stuckSinceMs = nowMs
    else if (nowMs - this.#stuckSinceMs >= this.#all.limits.stuckMs) this.#drop(this.#socket.bufferedBytes)
    this.drained()
  }

  /** Ends what its pass is not good for any more. Nobody is refused here: the client comes back, and may have a newer credential by then. */
  reauthorize(): void {
    if (this.#pass === null) return
    if (this.#pass.isInvalid()) this.close(CLOSE.policy, 'show a credential anew')
    else this.#watches.reauthorize(this.#pass)
  }

  closed(): void {
    this.#end()
  }

  /** Says why, and closes. */
  reject(code: ErrorCode, detail: string, closeCode: number): void {
    if (this.#closed) return
    this.#socket.send(encodeRefused(ERRORS[code].wire, detail))
    this.close(closeCode, code)
  }

  close(closeCode: number, reason: string): void {
    if (this.#closed) return
    this.#end()
    this.#socket.close(closeCode, reason)
  }

  // as the outlet of its lane

  answer(id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    this.#outbox.add(id, attempt, code, fields)
  }

  flush(): void {
    if (this.#closed || this.#thrift.gathers) return
    this.#outbox.flush(this.#send)
    this.#pace()
  }

  push(pushes: readonly Push[]): void {
    if (this.#closed) return
    this.#socket.send(encodePushes(pushes))
    this.#pace()
  }

  /** Frames that others get as well. `left`: they are out. */
  publish(frames: readonly Uint8Array[], onSent: () => void): void {
    if (this.#closed) return
    for (const [i, frame] of frames.entries()) this.#socket.send(frame, i === frames.length - 1 ? onSent : undefined)
  }

  /** Spreads sessions over time: the same for all connections of one. */
  get phase(): number {
    return Number.parseInt(this.#hello?.sessionId.slice(0, 8) ?? '0', 16)
  }

  /** More waits to be sent than a push should add to. */
  get congested(): boolean {
    return this.#socket.bufferedBytes > this.#all.limits.pauseBytes
  }

  #greet(hello: Hello): void {
    const result = this.#identify(hello.credential, hello.clientName)
    if (!(result instanceof Promise)) {
      this.#welcome(hello, result)
      return
    }
    this.#early = []
    this.#socket.pause()
    result
      .finally(() => this.#socket.resume())
      .then((auth) => this.#welcome(hello, auth))
      .catch((error) => this.#failed(error))
  }

  #welcome(hello: Hello, auth: AuthContext): void {
    if (this.#closed) return
    this.#hello = { ...hello, credential: null }
    this.#pass = auth
    const sender = { principal: auth.principal, scope: `s:${hello.sessionId}` }
    this.#lane = new RequestDispatcher(this.#all.intake, sender, this, { auth: auth })
    this.#all.register(this, hello, auth)
    this.#socket.send(encodeWelcome(this.#all.welcome()))
    const early = this.#early ?? []
    this.#early = null
    for (const frame of early) this.message(frame)
  }

  #requests(frame: Uint8Array, dispatcher: RequestDispatcher): void {
    const { reader, intake, clock } = this.#all
    // Its requests come again with the next connection, and do not fail for a credential that was replaced.
    if (this.#pass!.isInvalid()) {
      this.reauthorize()
      return
    }
    intake.telemetry.received(reader.open(frame))
    dispatcher.beginFrame()
    this.#thrift.beforeFrame()
    const startMs = clock.monotonicMs()
    while (reader.next()) {
      if (isWatchOp(reader.op)) this.#watches.dispatch(reader)
      else dispatcher.dispatch(reader)
    }
    dispatcher.endFrame()
    this.#thrift.afterFrame()
    if (!this.#outbox.empty) this.flush()
    intake.telemetry.stage('intake', (clock.monotonicMs() - startMs) / 1_000)
    if (dispatcher.full) this.#pace()
  }

  /** Reads on, or not: by what is in flight, and by what the peer has not taken yet. */
  #pace(): void {
    const buffered = this.#socket.bufferedBytes
    if (buffered > this.#all.limits.outBytesMax) {
      this.#drop(buffered)
      return
    }
    const congested = buffered > this.#all.limits.pauseBytes
    if (!congested) this.#watches.wake()
    const full = congested || this.#thrift.rests || (this.#lane?.full ?? false)
    if (full === this.#paused) return
    this.#paused = full
    if (full) this.#socket.pause()
    else this.#socket.resume()
  }

  #drop(bufferedBytes: number): void {
    this.#all.telemetry.connectionRefused('slow')
    this.#all.telemetry.log('warn', 'session.slow', { client: this.#hello?.clientName, bufferedBytes })
    this.#end()
    this.#socket.drop()
  }

  #failed(error: unknown): void {
    if (!(error instanceof ProtocolError)) {
      this.#all.telemetry.log('error', 'session.defect', { client: this.#hello?.clientName, error })
      this.reject('INTERNAL', 'the frame could not be handled', CLOSE.internal)
    } else if (error.code === 'TOO_LARGE') this.reject(error.code, error.message, CLOSE.tooBig)
    else if (error.code === 'UNAUTHENTICATED') this.reject(error.code, error.message, CLOSE.policy)
    else if (ERRORS[error.code].status === 503) this.reject(error.code, error.message, CLOSE.tryAgainLater)
    else this.reject(error.code, error.message, CLOSE.protocolError)
  }

  #end(): void {
    if (this.#closed) return
    this.#closed = true
    this.#watches.close()
    this.#lane?.close()
    this.#outbox.clear()
    this.#all.unregister(this)
  }
}

/**
 * A resumable stream of changes. After a reconnect it continues from the last event that was delivered, or fails with
 * CURSOR_COMPACTED if it cannot. It never skips an event. Its buffer is bounded: if the reader is slow, it unsubscribes
 * and resumes later. It keeps the process alive only while a reader is waiting.
 *
 * Without `after`, its start is the first position that a member reports. Until then, a gate holds back the client's reads
 * and writes. They are linearizable, so they then follow the start on any member, however often the watch is reopened.
 */

import {
  chainedFromFields,
  checkPrefix,
  checkVisible,
  encodeRequest,
  errorOfWire,
  LIMITS,
  OK,
  OP,
  WATCH_OPS,
} from '@leasehold/protocol'
import { abortedError, checked, closedError, LeaseholdError } from '../errors.js'
import { type Call, CallbackCall, type Rejection } from '../rpc/call.js'
import { callType } from '../rpc/call-type.js'
import { outcomeError } from '../rpc/request.js'
import type { LeaseEvent, WatchOptions } from '../types.js'
import { onAbort } from '../util/abort.js'
import { backoffMs } from '../util/backoff.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { type Subscriber, type SubscriptionDeps, unsubscribe } from './watch-registry.js'

const WATCH = callType(OP.watch)
/** Other calls may be waiting for it, so it stays pending through an outage, and is sent first on the next connection. */
const START = callType(OP.watch, { retry: 'persistent' })
const OPTIONS: KnownOptions<WatchOptions> = { prefix: true, after: true, pools: true, signal: true }

/** The most events buffered for a slow reader. At this size the watch unsubscribes until they have been read. */
const BUFFER_MAX = 4_096

interface Reader {
  resolve(result: IteratorResult<LeaseEvent, undefined>): void
  reject(error: unknown): void
}

/** An async iterator of lease events, as returned by `client.watch()`. Breaking out of `for await` ends it. */
export class Watch implements AsyncIterableIterator<LeaseEvent>, Subscriber {
  readonly #deps: SubscriptionDeps
  readonly #prefix: string
  readonly #pools: boolean
  readonly #stopListening: () => void
  /** Opens the gate. Null once the watch has started or ended. */
  #openGate: (() => void) | null = null
  #cursor: string | null
  readonly #events: LeaseEvent[] = []
  readonly #readers: Reader[] = []
  #call: Call | null = null
  #openId = 0
  #lastSeq = 0
  #failures = 0
  #resumeMs = 0
  #end: { error: unknown } | null = null

  /** Internal. Use `client.watch()`. */
  constructor(deps: SubscriptionDeps, options: WatchOptions) {
    checkOptionNames('watch', options, OPTIONS)
    const { prefix = '', after, pools } = options
    this.#prefix = checked(() => checkPrefix(prefix, 'prefix'))
    this.#pools = Boolean(pools)
    this.#cursor = after === undefined ? null : checked(() => checkVisible(after, 'after', LIMITS.cursorBytesMax))
    this.#deps = deps
    this.#stopListening = onAbort(options.signal, () => this.#finish(abortedError(options.signal!, 'no')))
    if (options.signal?.aborted) this.#finish(abortedError(options.signal, 'no'))
    else if (after === undefined) this.#openGate = deps.calls.addGate()
    this.#open()
  }

  /** Pass this as `after` to continue in another watch. Null until the watch has started, if it had no `after`. */
  get cursor(): string | null {
    return this.#cursor
  }

  /** Returns the watch itself, for `for await`. */
  [Symbol.asyncIterator](): this {
    return this
  }

  /** Waits for the next event. Retryable errors are retried; any other error rejects once and ends the watch. */
  next(): Promise<IteratorResult<LeaseEvent, undefined>> {
    const event = this.#events.shift()
    if (event !== undefined) {
      this.#cursor = event.cursor
      return Promise.resolve({ done: false, value: event })
    }
    if (this.#end !== null) return this.#ended()
    return new Promise((resolve, reject) => {
      this.#readers.push({ resolve, reject })
      this.#deps.calls.setWaiter(this, true, 'stream')
      this.#open()
    })
  }

  /** Ends the watch. */
  return(): Promise<IteratorResult<LeaseEvent, undefined>> {
    this.#finish(null)
    return Promise.resolve({ done: true, value: undefined })
  }

  /** Internal: receives a pushed event. */
  event(cursor: string, fields: readonly unknown[]): void {
    if (this.#end !== null) return
    const event: LeaseEvent = { ...chainedFromFields(fields), cursor }
    // If the first reply was late, the watch may have been opened twice and receive each event twice.
    if (event.seq <= this.#lastSeq) return
    this.#lastSeq = event.seq
    this.#failures = 0
    this.#letCallsPass()
    const reader = this.#readers.shift()
    if (reader !== undefined) {
      this.#cursor = cursor
      reader.resolve({ done: false, value: event })
      if (this.#readers.length === 0) this.#deps.calls.setWaiter(this, false)
      return
    }
    this.#events.push(event)
    // Later events are fetched again, starting after the last buffered one.
    if (this.#events.length >= BUFFER_MAX) this.#unsubscribe()
  }

  /** Internal: the member ended the subscription. */
  ended(code: number, detail: string): void {
    this.#detach()
    // This push can arrive before the reply to the opening request has been read.
    if (this.#call !== null) this.#deps.calls.withdraw(this.#call)
    this.#call = null
    const error = new LeaseholdError(errorOfWire(code), detail, { executed: 'yes' })
    if (error.retryable) this.#resumeLater()
    else this.#finish(error)
  }

  /** Internal: the connection was lost. */
  lost(): void {
    this.#openId = 0
    this.#resume()
  }

  #opened(call: Call, code: number, fields: readonly unknown[]): void {
    if (this.#call !== call) return
    this.#call = null
    if (code !== OK) {
      this.#detach()
      this.#finish(outcomeError(code, fields))
      return
    }
    this.#deps.calls.reserve(call.id)
    if (this.#openGate !== null) this.#startAt(WATCH_OPS.watch.reply.decode(fields).cursor)
  }

  /** A member that has no room for the watch still reports its start, so that other calls need not wait for room. */
  #rejected({ cursor }: Rejection): void {
    if (cursor === undefined || this.#openGate === null) return
    // Another attempt may be in flight, which would start later.
    this.#unsubscribe()
    this.#startAt(cursor)
    this.#resumeLater()
  }

  #startAt(cursor: string): void {
    this.#cursor = cursor
    this.#letCallsPass()
  }

  #letCallsPass(): void {
    this.#openGate?.()
    this.#openGate = null
  }

  #failed(call: Call, error: LeaseholdError): void {
    if (this.#call !== call) return
    this.#call = null
    this.#detach()
    if (!error.retryable) {
      this.#finish(error.code === 'CLOSED' ? closedError('no') : error)
      return
    }
    this.#resumeLater()
  }

  /** Resumes after a backoff that doubles until an event arrives. */
  #resumeLater(): void {
    const { clocks, session } = this.#deps
    this.#failures++
    this.#resumeMs = clocks.monotonicMs() + backoffMs(session.seed, this.#lastSeq, this.#failures)
    this.#resume()
  }

  /** Reopens the watch if it has yet to start, or a reader is waiting. Otherwise the next call of `next()` does. */
  #resume(): void {
    if (this.#openGate !== null || this.#readers.length > 0) this.#open()
  }

  #open(): void {
    if (this.#call !== null || this.#openId !== 0 || this.#end !== null) return
    const { calls, clocks, timeoutMs } = this.#deps
    const isStarting = this.#openGate !== null
    const call: Call = new CallbackCall({
      type: isStarting ? START : WATCH,
      fields: () => {
        // Pushes can arrive together with the reply, so register before the first attempt is sent.
        this.#deps.watches.add(call.id, this)
        this.#openId = call.id
        // An earlier attempt may have delivered events, and lost its reply.
        const cursor = this.#events.at(-1)?.cursor ?? this.#cursor
        return encodeRequest(WATCH_OPS.watch, { prefix: this.#prefix, cursor, pools: this.#pools })
      },
      answered: (code, fields) => this.#opened(call, code, fields),
      rejected: (rejection) => this.#rejected(rejection),
      failed: (error) => this.#failed(call, error),
    })
    this.#call = call
    const nowMs = clocks.monotonicMs()
    const startMs = this.#resumeMs > nowMs ? this.#resumeMs : 0
    calls.submit(call, Math.max(startMs, nowMs) + (isStarting ? LIMITS.ttlMsMax : timeoutMs), startMs)
  }

  /** Ends the subscription on this connection. Pushes still in flight are ignored. */
  #unsubscribe(): void {
    const id = this.#openId
    this.#detach()
    if (this.#call !== null) this.#deps.calls.withdraw(this.#call)
    this.#call = null
    unsubscribe(this.#deps, WATCH_OPS.unwatch, id)
  }

  #detach(): void {
    if (this.#openId === 0) return
    this.#deps.watches.remove(this.#openId)
    this.#deps.calls.free(this.#openId)
    this.#openId = 0
  }

  /** Ends the watch with `error`, or normally if that is null. */
  #finish(error: unknown): void {
    if (this.#end !== null) return
    // Waiting readers get the error now. If there are none, the next reader gets it.
    this.#end = { error: this.#readers.length > 0 ? null : error }
    // Undelivered events are left for a watch that resumes from the cursor.
    if (error instanceof LeaseholdError && error.code === 'ABORTED') this.#events.length = 0
    this.#unsubscribe()
    this.#letCallsPass()
    this.#stopListening()
    this.#deps.calls.setWaiter(this, false)
    for (const reader of this.#readers.splice(0)) {
      if (error === null) reader.resolve({ done: true, value: undefined })
      else reader.reject(error)
    }
  }

  /** Rejects with the error once. After that, reports the end of the stream. */
  #ended(): Promise<IteratorResult<LeaseEvent, undefined>> {
    const error = this.#end?.error ?? null
    this.#end = { error: null }
    return error === null ? Promise.resolve({ done: true, value: undefined }) : Promise.reject(error)
  }
}

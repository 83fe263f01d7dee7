/**
 * A resumable stream of changes. It goes on from the last event that was handed over, through any number of connections,
 * and says CURSOR_COMPACTED when it cannot. Bounded: a slow reader is dropped by the server's side of it, and resumes.
 * Never skips an event, and keeps the process alive only while somebody waits for the next one.
 */

import {
  chainedFromFields,
  checkPrefix,
  checkVisible,
  errorOfWire,
  LIMITS,
  OK,
  OP,
  type WatchFields,
} from '@leasehold/protocol'
import { abortedError, checked, closedError, LeaseholdError } from '../errors.js'
import { type Call, CallbackCall } from '../rpc/call.js'
import { outcomeError } from '../rpc/request.js'
import type { LeaseEvent, WatchOptions } from '../types.js'
import { onAbort } from '../util/abort.js'
import { backoffMs } from '../util/backoff.js'
import { checkOptionNames, type KnownOptions, type OptionWarnings } from '../util/unknown-options.js'
import { type Subscriber, type SubscriptionDeps, unsubscribe } from './watch-registry.js'

const OPTIONS: KnownOptions<WatchOptions> = { prefix: true, after: true, pools: true, signal: true }

/** Events that wait for a slow reader; with more, the watch is given up and resumed once they are read. */
const BUFFER_MAX = 4_096

/** The field behind the others of a watch and of a history: left out, any member understands the request. */
export const poolsField = (pools = false): readonly true[] => (pools ? [true] : [])

interface Reader {
  resolve(result: IteratorResult<LeaseEvent, undefined>): void
  reject(error: unknown): void
}

export class Watch implements AsyncIterableIterator<LeaseEvent>, Subscriber {
  readonly #deps: SubscriptionDeps
  readonly #prefix: string
  readonly #pools: readonly true[]
  readonly #stopListening: () => void
  #cursor: string | null
  readonly #events: LeaseEvent[] = []
  readonly #readers: Reader[] = []
  #call: Call | null = null
  #openId = 0
  #lastSeq = 0
  #failures = 0
  #resumeMs = 0
  #end: { error: unknown } | null = null

  constructor(deps: SubscriptionDeps & OptionWarnings, options: WatchOptions) {
    checkOptionNames(deps, 'watch', options, OPTIONS)
    const { prefix = '', after, pools } = options
    this.#prefix = checked(() => checkPrefix(prefix, 'prefix'))
    this.#pools = poolsField(pools)
    this.#cursor = after === undefined ? null : checked(() => checkVisible(after, 'after', LIMITS.cursorBytesMax))
    this.#deps = deps
    this.#stopListening = onAbort(options.signal, () => this.#finish(abortedError(options.signal!, 'no')))
    if (options.signal?.aborted) this.#finish(abortedError(options.signal, 'no'))
  }

  /** Where another watch would go on. Null until the first answer where it began without one. */
  get cursor(): string | null {
    return this.#cursor
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  next(): Promise<IteratorResult<LeaseEvent, undefined>> {
    const event = this.#events.shift()
    if (event !== undefined) {
      this.#cursor = event.cursor
      return Promise.resolve({ done: false, value: event })
    }
    if (this.#end !== null) return this.#ended()
    return new Promise((resolve, reject) => {
      this.#readers.push({ resolve, reject })
      this.#deps.calls.setWaiter(this, true)
      this.#open()
    })
  }

  /** Ends the watch: also what `break` out of a `for await` does. */
  return(): Promise<IteratorResult<LeaseEvent, undefined>> {
    this.#finish(null)
    return Promise.resolve({ done: true, value: undefined })
  }

  event(cursor: string, fields: readonly unknown[]): void {
    if (this.#end !== null) return
    const event: LeaseEvent = { ...chainedFromFields(fields), cursor }
    // A watch that was opened twice, since the first answer was late, brings its events twice.
    if (event.seq <= this.#lastSeq) return
    this.#lastSeq = event.seq
    this.#failures = 0
    const reader = this.#readers.shift()
    if (reader !== undefined) {
      this.#cursor = cursor
      reader.resolve({ done: false, value: event })
      if (this.#readers.length === 0) this.#deps.calls.setWaiter(this, false)
      return
    }
    this.#events.push(event)
    // What does not fit is read again later, from the last event that did.
    if (this.#events.length >= BUFFER_MAX) this.#unsubscribe()
  }

  ended(code: number, detail: string): void {
    this.#detach()
    // It may end before the answer that it was opened has been read.
    if (this.#call !== null) this.#deps.calls.withdraw(this.#call)
    this.#call = null
    const error = new LeaseholdError(errorOfWire(code), detail, { executed: 'yes' })
    if (error.retryable) this.#resumeLater()
    else this.#finish(error)
  }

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
    if (this.#cursor === null && this.#events.length === 0) this.#cursor = (fields as WatchFields)[0]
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

  /** After a pause that doubles while no event comes through. */
  #resumeLater(): void {
    const { clocks, session } = this.#deps
    this.#failures++
    this.#resumeMs = clocks.monotonicMs() + backoffMs(session.seed, this.#lastSeq, this.#failures)
    this.#resume()
  }

  /** Goes on where somebody waits for it; otherwise with the next call of next(). */
  #resume(): void {
    if (this.#end === null && this.#readers.length > 0) this.#open()
  }

  #open(): void {
    if (this.#call !== null || this.#openId !== 0 || this.#end !== null) return
    const { calls, clocks, timeoutMs } = this.#deps
    const body = [this.#prefix, this.#cursor, ...this.#pools]
    const call: Call = new CallbackCall({
      op: OP.watch,
      fields: () => {
        // Pushes may come in the same turn as the reply: whom they are for is known from the first attempt on.
        this.#deps.watches.add(call.id, this)
        this.#openId = call.id
        return body
      },
      answered: (code, fields) => this.#opened(call, code, fields),
      failed: (error) => this.#failed(call, error),
    })
    this.#call = call
    const nowMs = clocks.monotonicMs()
    const startMs = this.#resumeMs > nowMs ? this.#resumeMs : 0
    calls.submit(call, Math.max(startMs, nowMs) + timeoutMs, startMs)
  }

  /** Gives the watch on this connection up. The server's pushes that are on their way find nobody. */
  #unsubscribe(): void {
    const id = this.#openId
    this.#detach()
    if (this.#call !== null) this.#deps.calls.withdraw(this.#call)
    this.#call = null
    unsubscribe(this.#deps, OP.unwatch, id)
  }

  #detach(): void {
    if (this.#openId === 0) return
    this.#deps.watches.remove(this.#openId)
    this.#deps.calls.free(this.#openId)
    this.#openId = 0
  }

  /** Null: it was left by its reader. */
  #finish(error: unknown): void {
    if (this.#end !== null) return
    // Who waits now is told; otherwise whoever asks next.
    this.#end = { error: this.#readers.length > 0 ? null : error }
    // What was not handed over yet is for whoever goes on from the cursor.
    if (error instanceof LeaseholdError && error.code === 'ABORTED') this.#events.length = 0
    this.#unsubscribe()
    this.#stopListening()
    this.#deps.calls.setWaiter(this, false)
    for (const reader of this.#readers.splice(0)) {
      if (error === null) reader.resolve({ done: true, value: undefined })
      else reader.reject(error)
    }
  }

  /** The error is told once; after that the stream is just over. */
  #ended(): Promise<IteratorResult<LeaseEvent, undefined>> {
    const error = this.#end?.error ?? null
    this.#end = { error: null }
    return error === null ? Promise.resolve({ done: true, value: undefined }) : Promise.reject(error)
  }
}

/**
 * The watches of one session, of changes and of pools: each is named by the id of the request that opened it. Changes, and the end of any watch, come
 * as pushes; what is published of a pool has frames of its own.
 * Must never outlive its session.
 */
import {
  type ChainedEvent,
  chainedFields,
  ERRORS,
  type ErrorCode,
  encodeCursor,
  OK,
  OP,
  type Op,
  type PoolWatchQuery,
  ProtocolError,
  type Push,
  parsePoolWatch,
  parseUnwatch,
  parseWatch,
  type RequestReader,
  type WatchQuery,
} from '@leasehold/protocol'
import { type AuthContext, authorizeOp, catchUpTo } from '../intake/index.js'
import type { PoolReader } from '../publish/index.js'
import type { Session } from './session.js'
import type { Sessions } from './sessions.js'
import { CLOSE } from './socket.js'
import type { WatchSink } from './watch-feed.js'

/** An attempt that speaks of what this member has not applied yet. */
interface PendingWatch {
  readonly op: Op
  readonly attempt: number
}

interface OpenWatch {
  close(): void
  wake?(): void
  /** Of a watch of a pool: its name. */
  readonly pool?: string
}

const WATCH_OPS: ReadonlySet<number> = new Set([OP.watch, OP.unwatch, OP.poolWatch, OP.poolUnwatch])
export const isWatchOp = (op: number): boolean => WATCH_OPS.has(op)

export class SessionWatches {
  readonly #all: Sessions
  readonly #session: Session
  readonly #open = new Map<number, OpenWatch>()
  /** By the id of their watch. */
  readonly #coming = new Map<number, PendingWatch>()

  constructor(context: Sessions, session: Session) {
    this.#all = context
    this.#session = session
  }

  /** A watch or unwatch off the wire, answered at once; a watch of what this member does not know yet, once it has caught up. */
  dispatch(request: RequestReader): void {
    const { id, attempt } = request
    const op = request.op as Op
    try {
      if (op === OP.watch) this.#ofChanges(id, attempt, parseWatch(request.fields()))
      else if (op === OP.poolWatch) this.#ofPool(id, attempt, parsePoolWatch(request.fields()))
      else {
        this.#unwatch(parseUnwatch(request.fields()))
        this.#answer(op, id, attempt, OK, [])
      }
    } catch (error) {
      this.#refuse(op, id, attempt, error)
    }
  }

  /** The socket takes more again. */
  wake(): void {
    for (const watch of this.#open.values()) watch.wake?.()
  }

  /** Ends the watches of pools that may not be read any more. The feed does so for its own. */
  reauthorize(auth: AuthContext): void {
    for (const [id, watch] of this.#open) {
      if (watch.pool === undefined || auth.may('pool:read', watch.pool)) continue
      const { code, message } = auth.deniedError('pool:read', watch.pool)
      watch.close()
      this.#ended(id, code, message)
    }
  }

  close(): void {
    for (const watch of this.#open.values()) watch.close()
    this.#open.clear()
    for (const id of [...this.#coming.keys()]) this.#unwatch(id)
  }

  #ofChanges(id: number, attempt: number, query: WatchQuery): void {
    const open = () => {
      const watch = this.#all.feed.open(query, this.#sink(id))
      this.#open.set(id, watch)
      return [watch.cursor]
    }
    this.#begin(OP.watch, id, attempt, catchUpTo(this.#all.replica, query.cursor), open)
  }

  /** One that was made through another member may not be known here yet. */
  #ofPool(id: number, attempt: number, { name, history }: PoolWatchQuery): void {
    const { replica, publisher } = this.#all
    const authorize = () => authorizeOp(this.#session.auth!, OP.poolWatch, name)
    // Now, since a wait would tell that there is no such pool; and again after it.
    authorize()
    const open = () => {
      authorize()
      const watch = publisher.watch(name, this.#session.phase, this.#reader(id), history)
      this.#open.set(id, { pool: name, close: () => watch.close() })
      return [watch.epoch]
    }
    this.#begin(OP.poolWatch, id, attempt, replica.state.pool(name) === null ? replica.readBarrier() : null, open)
  }

  /** `open` gives the fields of the answer; `behind`: not before then. A repeated request replaces its own watch. */
  #begin(op: Op, id: number, attempt: number, barrier: Promise<void> | null, open: () => readonly unknown[]): void {
    this.#unwatch(id)
    this.#checkRoom()
    if (barrier === null) {
      this.#answer(op, id, attempt, OK, open())
      return
    }
    this.#coming.set(id, { op, attempt })
    void barrier.then(
      () => this.#caughtUp(op, id, attempt, () => this.#answer(op, id, attempt, OK, open())),
      (error) => this.#caughtUp(op, id, attempt, () => this.#refuse(op, id, attempt, this.#told(error))),
    )
  }

  /** Answers, unless another attempt, an unwatch or the end of the session was faster. */
  #caughtUp(op: Op, id: number, attempt: number, answer: () => void): void {
    if (this.#coming.get(id)?.attempt !== attempt) return
    this.#coming.delete(id)
    try {
      answer()
    } catch (error) {
      this.#refuse(op, id, attempt, error)
    }
    this.#session.flush()
  }

  /** A barrier that fails otherwise than by saying so is a defect, and is logged. */
  #told(error: unknown): ProtocolError {
    if (error instanceof ProtocolError) return error
    this.#all.telemetry.log('error', 'watch.failed', { error })
    return new ProtocolError('INTERNAL', 'the watch could not begin')
  }

  #refuse(op: Op, id: number, attempt: number, error: unknown): void {
    if (!(error instanceof ProtocolError)) throw error
    const retryAfterMs = ERRORS[error.code].status === 503 ? this.#all.intake.retryAfterMs() : 0
    this.#answer(op, id, attempt, ERRORS[error.code].wire, [error.message, retryAfterMs])
  }

  #answer(op: Op, id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    this.#session.answer(id, attempt, code, fields)
    this.#all.intake.requestLog.count(op, code, fields, 0, false)
  }

  #checkRoom(): void {
    if (this.#all.intake.draining) throw new ProtocolError('SHUTTING_DOWN', 'this member is shutting down')
    const { watchesPerSessionMax } = this.#all.limits
    if (this.#open.size + this.#coming.size >= watchesPerSessionMax)
      throw new ProtocolError('LIMIT_REACHED', `at most ${watchesPerSessionMax} watches on a session`)
  }

  #unwatch(id: number): void {
    this.#open.get(id)?.close()
    this.#open.delete(id)
    const pending = this.#coming.get(id)
    if (pending === undefined) return
    this.#coming.delete(id)
    this.#all.intake.requestLog.countAbandoned(pending.op, 0)
  }

  #sink(id: number): WatchSink {
    const session = this.#session
    return {
      auth: session.auth!,
      events: (events) => this.#push(id, events),
      end: (code, detail) => this.#ended(id, code, detail),
      get congested() {
        return session.congested
      },
    }
  }

  /** Has one edition on its way at a time. */
  #reader(id: number): PoolReader {
    let sending = false
    return {
      send: (frames) => {
        if (sending) return false
        sending = true
        this.#session.publish(frames, () => {
          sending = false
        })
        return true
      },
      onTooSlow: (detail) => {
        this.#all.telemetry.connectionRefused('slow')
        this.#session.reject('OVERLOADED', detail, CLOSE.tryAgainLater)
      },
      onEnded: (code, detail) => this.#ended(id, code, detail),
    }
  }

  #push(id: number, events: readonly ChainedEvent[]): void {
    const { clusterId } = this.#all.replica.status
    for (let from = 0; from < events.length; from += this.#all.limits.watchPage) {
      const pushes: Push[] = []
      for (const event of events.slice(from, from + this.#all.limits.watchPage))
        pushes.push(['event', id, encodeCursor(clusterId, event.seq), chainedFields(event)])
      this.#session.push(pushes)
    }
  }

  #ended(id: number, code: ErrorCode, detail: string): void {
    this.#open.delete(id)
    this.#session.push([['watchEnd', id, ERRORS[code].wire, detail]])
  }
}

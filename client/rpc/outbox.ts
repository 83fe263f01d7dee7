/**
 * The calls that are ready to be sent. Everything requested in one turn of the event loop travels in one frame, the urgent
 * first; the frame is written once the connection is open, and the moment before is its attempts' mark.
 * Never has more in flight than the member allows, and never makes a renewal or a release wait behind other calls.
 */

import { CLASS, CRITICALITY, classOf, isChange, RequestFrameWriter } from '@leasehold/protocol/core'
import type { Clocks, Timeline } from '../time/clocks.js'
import { Alarm, type TimerWheel } from '../time/timer-wheel.js'
import type { Mark } from '../time/validity.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import { type Call, STATE, type State } from './call.js'
import { SendQueue } from './send-queue.js'
import type { Session } from './session.js'

/** A member serves this many list and history pages of one session at a time. */
const PAGES_MAX = 16
/** Paced calls leave this fraction of the member's in-flight limit to renewals and releases. */
const RESERVED = 1 / 8

/** An overload has ended after this time without a refusal. */
const OVERLOAD_END_MS = 2_000
/** Equal timeouts differ by the time that it took to submit their calls. */
const TIMEOUT_TOLERANCE = 1.1

/** Members admit reads, pages and writes separately, so each has its own window. */
const pacedQueues = () => ({
  reads: new SendQueue<Call>(),
  pages: new SendQueue<Call>(PAGES_MAX),
  writes: new SendQueue<Call>(),
})

const unpacedQueue = () => new SendQueue<Call>(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY)
const hasCalls = ({ size }: SendQueue<Call>): boolean => size > 0

export interface OutboxDeps {
  readonly clocks: Clocks
  readonly timeline: Timeline
  readonly wheel: TimerWheel
  readonly session: Session
  readonly connections: ConnectionManager
  /** An attempt of this call leaves with the frame. */
  readonly sent: (call: Call, nowMs: number) => void
  /** This call cannot be written. */
  readonly unsendable: (call: Call, error: Error) => void
  /** Calls wait for the cluster time: ask for it. */
  readonly fetchTime: () => void
}

export class Outbox {
  readonly #deps: OutboxDeps
  readonly #writer = new RequestFrameWriter()
  readonly #renewals = unpacedQueue()
  /** Releases, cancels, and the library's own requests. */
  readonly #urgent = unpacedQueue()
  /** Calls for which waiting has proved useless: see `expired`. */
  readonly #unpaced = unpacedQueue()
  /** By criticality. */
  readonly #paced = [pacedQueues(), pacedQueues(), pacedQueues()] as const
  /** In order of priority. */
  readonly #queues: readonly SendQueue<Call>[] = [
    this.#renewals,
    this.#urgent,
    this.#unpaced,
    ...[CRITICALITY.critical, CRITICALITY.default, CRITICALITY.sheddable].flatMap((at) =>
      Object.values(this.#paced[at]),
    ),
  ]
  /** Sent and not yet answered. Acquires that wait in the cluster's queue do not count. */
  #inFlight = 0
  /** The longest timeout that ran out in a congested queue, and when that overload counts as ended. */
  #outlastedMs = 0
  #overloadEndMs = Number.NEGATIVE_INFINITY
  #awaitingTime: Call[] = []
  #scheduled = false
  /** The last frame carried one request. */
  #lastFrameWasSingle = false
  readonly #flushTask = () => this.#flush()

  constructor(deps: OutboxDeps) {
    this.#deps = deps
  }

  /** Sends the call with the frame of this turn, or when its queue allows. */
  add(call: Call): void {
    this.setState(call, STATE.ready)
    call.queue ??= this.#queueOf(call)
    call.queue.add(call)
    this.schedule()
  }

  /** Takes the call out of its queue, or out of flight. */
  setState(call: Call, state: State): void {
    if (call.state === STATE.ready) call.queue!.remove(call)
    else if (call.state === STATE.sent) {
      this.#inFlight--
      call.queue!.inFlight--
    }
    call.state = state
  }

  /** Whether the call is paced by a congestion window. */
  isPaced({ queue }: Call): boolean {
    return queue !== this.#renewals && queue !== this.#urgent && queue !== this.#unpaced
  }

  /**
   * The call has timed out in a congested queue, so this is a lasting overload and not a burst. Until it ends, calls with no longer
   * a timeout skip the queue: they are served or refused at once, instead of late.
   */
  expired({ timeoutMs }: Call, nowMs: number): void {
    this.#outlastedMs = Math.max(nowMs < this.#overloadEndMs ? this.#outlastedMs : 0, timeoutMs)
    this.#overloadEndMs = nowMs + OVERLOAD_END_MS
  }

  /** The member has refused a call as overloaded. */
  rejected(nowMs: number): void {
    if (nowMs < this.#overloadEndMs) this.#overloadEndMs = nowMs + OVERLOAD_END_MS
  }

  /** The member has refused a paced call: queues it again under a smaller window. If no answer is pending, the queue pauses until `resumeMs`. */
  requeue(call: Call, resumeMs: number): void {
    const queue = call.queue!
    this.setState(call, STATE.backoff)
    queue.rejected()
    this.add(call)
    if (queue.inFlight > 0 || queue.paused) return
    queue.paused = true
    const resume = new Alarm(() => {
      queue.paused = false
      this.schedule()
    })
    this.#deps.wheel.set(resume, resumeMs)
  }

  /** The connection is gone, and the next member has its own capacity. */
  lost(): void {
    for (const queue of this.#queues) queue.reset()
  }

  /** There is (again) room to send, or a connection. */
  schedule(): void {
    if (this.#scheduled || !this.#queues.some(hasCalls)) return
    this.#scheduled = true
    const { clocks } = this.#deps
    // A turn of the loop is worth its time where others come along.
    if (this.#lastFrameWasSingle && this.#inFlight === 0) clocks.next(this.#flushTask)
    else clocks.soon(this.#flushTask)
  }

  /** The cluster time is known: what waited for it is sent. */
  resumeAwaitingTime(): void {
    for (const call of this.takeAwaitingTime()) this.add(call)
  }

  /** Hands over what waits for the cluster time. */
  takeAwaitingTime(): Call[] {
    const waiting = this.#awaitingTime.filter((call) => call.state === STATE.ready)
    this.#awaitingTime = []
    return waiting
  }

  #flush(): void {
    this.#scheduled = false
    const { connections, timeline, wheel } = this.#deps
    if (!connections.open) {
      connections.connect()
      return
    }
    wheel.checkStall()
    const mark = timeline.mark()
    for (const queue of this.#queues) if (queue.size > 0) this.#write(queue, mark)
    this.#lastFrameWasSingle = this.#writer.count === 1
    if (this.#writer.count > 0) connections.send(this.#writer.take())
    if (this.#awaitingTime.length > 0) this.#deps.fetchTime()
  }

  #queueOf({ op, paced, criticality, timeoutMs }: Call): SendQueue<Call> {
    const workClass = classOf(op, 1)
    if (workClass === CLASS.renew) return this.#renewals
    if (workClass === CLASS.release || !paced) return this.#urgent
    const { reads, pages, writes } = this.#paced[criticality!]
    if (workClass >= CLASS.staleRead) return pages
    if (timeoutMs <= this.#outlastedMs * TIMEOUT_TOLERANCE && this.#deps.clocks.monotonicMs() < this.#overloadEndMs)
      return this.#unpaced
    return isChange(op) ? writes : reads
  }

  /** Writes as many as may be in flight. */
  #write(queue: SendQueue<Call>, mark: Mark): void {
    const { connections, session } = this.#deps
    const { inFlightMax } = connections.limits
    const urgent = queue === this.#renewals || queue === this.#urgent
    const limit = urgent ? inFlightMax : Math.ceil(inFlightMax * (1 - RESERVED))
    while (this.#inFlight < limit) {
      const call = queue.take(mark.monotonicMs)
      if (call === null) return
      if (call.needsClusterTime && call.attempt === 0 && session.knownMs() === null) this.#awaitingTime.push(call)
      else this.#writeOne(call, mark)
    }
  }

  #writeOne(call: Call, mark: Mark): void {
    const { connections, sent, unsendable } = this.#deps
    const writer = this.#writer
    const nowMs = mark.monotonicMs
    const remainingMs = Math.ceil(call.deadlineMs - nowMs)
    const criticality = call.criticality!
    try {
      const fields = call.fields()
      if (writer.count >= connections.limits.frameRequestsMax) connections.send(writer.take())
      if (!writer.add(call.op, call.attempt + 1, call.id, remainingMs, fields, criticality)) {
        connections.send(writer.take())
        writer.add(call.op, call.attempt + 1, call.id, remainingMs, fields, criticality)
      }
    } catch (error) {
      unsendable(call, error as Error)
      return
    }
    call.begin(mark, nowMs)
    call.state = STATE.sent
    call.queue!.inFlight++
    this.#inFlight++
    sent(call, nowMs)
  }
}

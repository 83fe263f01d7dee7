/**
 * FIFO queue for WebSocket upgrades, which absorbs thousands of clients connecting at once.
 *
 * Each event-loop iteration opens sessions for a few milliseconds only, so renewals on existing sessions are not
 * delayed. Clients that wait long get `102 Processing` notices. Without them they would time out and reconnect, and the
 * member would spend its time on abandoned connections and never catch up. No session is opened for a client that has
 * disconnected.
 */
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { LINE_HEADER } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../../ports/index.js'
import type { HttpLimits } from '../limits.js'

interface QueuedUpgrade {
  readonly socket: Socket
  readonly open: () => void
  readonly onEnd: () => void
  /** The client sent LINE_HEADER, so it understands `102 Processing`. */
  readonly acceptsNotices: boolean
  /** When the next notice is due. */
  nextNoticeMs: number
}

const PROCESSING_RESPONSE = 'HTTP/1.1 102 Processing\r\n\r\n'

export class UpgradeQueue {
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #limits: HttpLimits
  /** In arrival order. */
  readonly #queue = new Set<QueuedUpgrade>()
  /** This event-loop iteration has used up its time for opening sessions. */
  #isYielding = false
  #stopTimer: (() => void) | null = null
  #closed = false

  constructor(clock: Clock, telemetry: Telemetry, limits: HttpLimits) {
    this.#clock = clock
    this.#telemetry = telemetry
    this.#limits = limits
  }

  get length(): number {
    return this.#queue.size
  }

  /** Calls `open` when it is this connection's turn, or immediately if the queue is idle. */
  enqueue({ headers }: IncomingMessage, socket: Socket, open: () => void): void {
    if (this.#closed) {
      socket.destroy()
      return
    }
    if (!this.#isYielding) {
      open()
      this.#yield()
      return
    }
    const onEnd = () => this.#onDisconnect(entry)
    const nowMs = this.#clock.monotonicMs()
    const acceptsNotices = headers[LINE_HEADER] !== undefined
    const entry: QueuedUpgrade = {
      socket,
      open,
      onEnd,
      acceptsNotices,
      nextNoticeMs: nowMs + this.#limits.upgradeFirstNoticeMs,
    }
    if (this.#queue.size >= this.#limits.upgradeQueueLong) this.#sendNotice(entry, nowMs)
    this.#queue.add(entry)
    for (const event of END_EVENTS) socket.on(event, onEnd)
    this.#stopTimer ??= this.#clock.every(this.#limits.upgradeNoticeCheckMs, () => this.#sendDueNotices())
  }

  /** Closes queued connections and rejects new ones, so that their clients try another member. */
  close(): void {
    this.#closed = true
    for (const { socket } of [...this.#queue]) socket.destroy()
    this.#queue.clear()
    this.#stopTimer?.()
  }

  #yield(): void {
    this.#isYielding = true
    this.#clock.soon(() => {
      this.#isYielding = false
      if (this.#queue.size > 0) this.#openBatch()
    })
  }

  #openBatch(): void {
    const untilMs = this.#clock.monotonicMs() + this.#limits.upgradeSliceMs
    for (const entry of this.#queue) {
      this.#remove(entry)
      entry.open()
      if (this.#clock.monotonicMs() >= untilMs) break
    }
    this.#yield()
  }

  #onDisconnect(entry: QueuedUpgrade): void {
    this.#remove(entry)
    // The HTTP server no longer manages an upgraded socket, so we must close it.
    entry.socket.on('error', () => {})
    entry.socket.destroy()
  }

  #remove(entry: QueuedUpgrade): void {
    this.#queue.delete(entry)
    for (const event of END_EVENTS) entry.socket.removeListener(event, entry.onEnd)
  }

  #sendDueNotices(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#telemetry.gauge('sessions_in_line', this.#queue.size)
    if (this.#queue.size === 0) {
      this.#stopTimer?.()
      this.#stopTimer = null
      return
    }
    let notices = 0
    for (const entry of this.#queue) {
      if (entry.nextNoticeMs > nowMs) continue
      this.#sendNotice(entry, nowMs)
      if (++notices === this.#limits.upgradeNoticesPerCheck) return
    }
  }

  #sendNotice(entry: QueuedUpgrade, nowMs: number): void {
    entry.nextNoticeMs = nowMs + this.#limits.upgradeNoticeIntervalMs
    if (entry.acceptsNotices) entry.socket.write(PROCESSING_RESPONSE)
  }
}

const END_EVENTS = ['error', 'end', 'close'] as const

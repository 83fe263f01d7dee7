/**
 * Where clients that want a session stand in line when thousands come at once. Each turn of the loop opens as many sessions as take a few
 * milliseconds; then those who are here already have their turn, so that no renewal waits for the crowd. Whoever stands here for long is told that his turn
 * will come. If he gave up and came again, the member would be busy with those who have left, and never get to the end.
 * Must never open a session for one who has left, nor for anybody before those who came sooner.
 */
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { LINE_HEADER } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../ports/index.js'
import type { HttpLimits } from '../limits.js'

interface QueuedUpgrade {
  readonly socket: Socket
  readonly open: () => void
  readonly onEnd: () => void
  /** Understands that it is to wait. */
  readonly acceptsNotices: boolean
  /** When it is to be told to wait, the next time. */
  nextNoticeMs: number
}

const PROCESSING_RESPONSE = 'HTTP/1.1 102 Processing\r\n\r\n'

export class UpgradeQueue {
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #limits: HttpLimits
  /** In the order in which they came. */
  readonly #waiting = new Set<QueuedUpgrade>()
  /** This turn of the loop has opened what it may. */
  #rests = false
  #stop: (() => void) | null = null
  #closed = false

  constructor(clock: Clock, telemetry: Telemetry, limits: HttpLimits) {
    this.#clock = clock
    this.#telemetry = telemetry
    this.#limits = limits
  }

  get length(): number {
    return this.#waiting.size
  }

  /** `open` is called when its turn has come: at once where nobody is before it. */
  enqueue({ headers }: IncomingMessage, socket: Socket, open: () => void): void {
    if (this.#closed) {
      socket.destroy()
      return
    }
    if (!this.#rests) {
      open()
      this.#rest()
      return
    }
    const onEnd = () => this.#left(entry)
    const nowMs = this.#clock.monotonicMs()
    const acceptsNotices = headers[LINE_HEADER] !== undefined
    const entry: QueuedUpgrade = {
      socket,
      open,
      onEnd,
      acceptsNotices,
      nextNoticeMs: nowMs + this.#limits.upgradeFirstNoticeMs,
    }
    if (this.#waiting.size >= this.#limits.upgradeQueueLong) this.#tell(entry, nowMs)
    this.#waiting.add(entry)
    for (const event of END_EVENTS) socket.on(event, onEnd)
    this.#stop ??= this.#clock.every(this.#limits.upgradeNoticeCheckMs, () => this.#look())
  }

  /** Nobody is let in any more: those in line go to another member. */
  close(): void {
    this.#closed = true
    for (const { socket } of [...this.#waiting]) socket.destroy()
    this.#waiting.clear()
    this.#stop?.()
  }

  #rest(): void {
    this.#rests = true
    this.#clock.soon(() => {
      this.#rests = false
      if (this.#waiting.size > 0) this.#serve()
    })
  }

  #serve(): void {
    const untilMs = this.#clock.monotonicMs() + this.#limits.upgradeSliceMs
    for (const entry of this.#waiting) {
      this.#remove(entry)
      entry.open()
      if (this.#clock.monotonicMs() >= untilMs) break
    }
    this.#rest()
  }

  #left(entry: QueuedUpgrade): void {
    this.#remove(entry)
    // Nobody else would end it: it is no request of the server's any more.
    entry.socket.on('error', () => {})
    entry.socket.destroy()
  }

  #remove(entry: QueuedUpgrade): void {
    this.#waiting.delete(entry)
    for (const event of END_EVENTS) entry.socket.removeListener(event, entry.onEnd)
  }

  #look(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#telemetry.gauge('sessions_in_line', this.#waiting.size)
    if (this.#waiting.size === 0) {
      this.#stop?.()
      this.#stop = null
      return
    }
    let notices = 0
    for (const entry of this.#waiting) {
      if (entry.nextNoticeMs > nowMs) continue
      this.#tell(entry, nowMs)
      if (++notices === this.#limits.upgradeNoticesPerCheck) return
    }
  }

  #tell(entry: QueuedUpgrade, nowMs: number): void {
    entry.nextNoticeMs = nowMs + this.#limits.upgradeNoticeIntervalMs
    if (entry.acceptsNotices) entry.socket.write(PROCESSING_RESPONSE)
  }
}

const END_EVENTS = ['error', 'end', 'close'] as const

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

interface Waiting {
  readonly socket: Socket
  readonly open: () => void
  readonly leave: () => void
  /** Understands that it is to wait. */
  readonly patient: boolean
  /** When it is to be told to wait, the next time. */
  wordMs: number
}

const WORD = 'HTTP/1.1 102 Processing\r\n\r\n'

export class Line {
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #limits: HttpLimits
  /** In the order in which they came. */
  readonly #waiting = new Set<Waiting>()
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
  enter({ headers }: IncomingMessage, socket: Socket, open: () => void): void {
    if (this.#closed) {
      socket.destroy()
      return
    }
    if (!this.#rests) {
      open()
      this.#rest()
      return
    }
    const leave = () => this.#left(one)
    const nowMs = this.#clock.monotonicMs()
    const patient = headers[LINE_HEADER] !== undefined
    const one: Waiting = { socket, open, leave, patient, wordMs: nowMs + this.#limits.lineSoonMs }
    if (this.#waiting.size >= this.#limits.lineLong) this.#tell(one, nowMs)
    this.#waiting.add(one)
    for (const event of ENDS) socket.on(event, leave)
    this.#stop ??= this.#clock.every(this.#limits.lineLookMs, () => this.#look())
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
    const untilMs = this.#clock.monotonicMs() + this.#limits.lineServeMs
    for (const one of this.#waiting) {
      this.#remove(one)
      one.open()
      if (this.#clock.monotonicMs() >= untilMs) break
    }
    this.#rest()
  }

  #left(one: Waiting): void {
    this.#remove(one)
    // Nobody else would end it: it is no request of the server's any more.
    one.socket.on('error', () => {})
    one.socket.destroy()
  }

  #remove(one: Waiting): void {
    this.#waiting.delete(one)
    for (const event of ENDS) one.socket.removeListener(event, one.leave)
  }

  #look(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#telemetry.gauge('sessions_in_line', this.#waiting.size)
    if (this.#waiting.size === 0) {
      this.#stop?.()
      this.#stop = null
      return
    }
    let words = 0
    for (const one of this.#waiting) {
      if (one.wordMs > nowMs) continue
      this.#tell(one, nowMs)
      if (++words === this.#limits.lineWords) return
    }
  }

  #tell(one: Waiting, nowMs: number): void {
    one.wordMs = nowMs + this.#limits.lineAgainMs
    if (one.patient) one.socket.write(WORD)
  }
}

const ENDS = ['error', 'end', 'close'] as const

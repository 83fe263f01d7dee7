/**
 * Many clients as they are written in a hurry: whatever is refused, or not answered within a second, is asked again at once, up to four times. Each has a
 * connection of its own.
 */
import { ERRORS, OK } from '@leasehold/protocol'
import type { Callers } from '../load/disturbed-load.js'
import type { Done, Unit } from '../load/driver.js'
import { ENDS, endOf } from '../raw/flood.js'
import { Redialed, urlsFrom } from '../raw/reconnecting-session.js'
import type { Answer, RawSession } from '../raw/session.js'

const ATTEMPTS = 5
const PATIENCE_MS = 1_000
/** What was granted too late for anybody to notice ends by itself. */
const TTL_MS = 5_000
const FAILED = ENDS.indexOf('failed')

type Ask = (session: RawSession, attempt: number, answer: Answer) => void

export class RetryStorm implements Callers {
  readonly made = { requests: 0, attempts: 0 }
  readonly #lines: readonly Redialed[]
  readonly #prefix: string
  #next = 0

  private constructor(lines: readonly Redialed[], prefix: string) {
    this.#lines = lines
    this.#prefix = prefix
  }

  static async open(urls: readonly string[], count: number, name: string): Promise<RetryStorm> {
    const one = (_: unknown, i: number) => Redialed.open(urlsFrom(urls, i), `bench-${name}-${i}`, PATIENCE_MS)
    return new RetryStorm(await Promise.all(Array.from({ length: count }, one)), `bench/${name}/`)
  }

  readonly cycle: Unit = (_slot: number, done: Done) => {
    const number = this.#next++
    const line = this.#lines[number % this.#lines.length]!
    // An attempt that nobody heard of may have been granted: each wants a name of its own.
    const nameOf = (attempt: number) => `${this.#prefix}${number}/${attempt}`
    let name = ''
    const acquire: Ask = (session, attempt, answer) => {
      name = nameOf(attempt)
      session.acquire(name, 'holder', TTL_MS, answer)
    }
    this.#insist(line, acquire, (code, fields) => {
      if (code !== OK) return done(false, endOf(code))
      const token = fields[0] as number
      this.#insist(
        line,
        (session, _attempt, answer) => session.release(name, token, answer),
        (ended) => {
          // One that was not answered was executed all the same.
          const released = ended === OK || ended === ERRORS.LEASE_LOST.wire || ended === ERRORS.LEASE_NOT_FOUND.wire
          done(released, endOf(released ? OK : ended))
        },
      )
    })
  }

  #insist(line: Redialed, ask: Ask, over: Answer): void {
    this.made.requests++
    const attempt = (number: number) => {
      this.made.attempts++
      ask(line.session, number, (code, fields) => {
        const again = number < ATTEMPTS && code !== OK && endOf(code) !== FAILED
        if (again) attempt(number + 1)
        else over(code, fields)
      })
    }
    attempt(1)
  }

  async close(): Promise<void> {
    for (const line of this.#lines) line.close()
  }
}

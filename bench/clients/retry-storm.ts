/**
 * Naive clients that cause a retry storm: a request that is rejected, or gets no reply within a second, is retried up
 * to four times with no backoff. Each client has its own connection.
 */
import { ERRORS, OK } from '@leasehold/protocol'
import type { Callers } from '../load/disturbed-load.js'
import type { Done, Unit } from '../load/driver.js'
import { ENDS, endOf } from '../raw/flood.js'
import { Redialed, urlsFrom } from '../raw/reconnecting-session.js'
import type { Answer, RawSession } from '../raw/session.js'

const ATTEMPTS = 5
const PATIENCE_MS = 1_000
/** Short, so that leases granted after the client gave up expire soon. */
const TTL_MS = 5_000
const FAILED = ENDS.indexOf('failed')

type Ask = (session: RawSession, attempt: number, answer: Answer) => void

export class RetryStorm implements Callers {
  readonly made = { requests: 0, attempts: 0 }
  readonly #connections: readonly Redialed[]
  readonly #prefix: string
  #next = 0

  private constructor(lines: readonly Redialed[], prefix: string) {
    this.#connections = lines
    this.#prefix = prefix
  }

  static async open(urls: readonly string[], count: number, name: string): Promise<RetryStorm> {
    const one = (_: unknown, i: number) => Redialed.open(urlsFrom(urls, i), `bench-${name}-${i}`, PATIENCE_MS)
    return new RetryStorm(await Promise.all(Array.from({ length: count }, one)), `bench/${name}/`)
  }

  readonly cycle: Unit = (_slot: number, done: Done) => {
    const number = this.#next++
    const line = this.#connections[number % this.#connections.length]!
    // An attempt that timed out may have been granted, so each attempt uses a new name.
    const nameOf = (attempt: number) => `${this.#prefix}${number}/${attempt}`
    let name = ''
    const acquire: Ask = (session, attempt, answer) => {
      name = nameOf(attempt)
      session.acquire(name, 'holder', TTL_MS, answer)
    }
    this.#sendWithRetries(line, acquire, (code, fields) => {
      if (code !== OK) return done(false, endOf(code))
      const token = fields[0] as number
      this.#sendWithRetries(
        line,
        (session, _attempt, answer) => session.release(name, token, answer),
        (ended) => {
          // The lease is already gone if an earlier attempt timed out but was executed.
          const released = ended === OK || ended === ERRORS.LEASE_LOST.wire || ended === ERRORS.LEASE_NOT_FOUND.wire
          done(released, endOf(released ? OK : ended))
        },
      )
    })
  }

  #sendWithRetries(line: Redialed, ask: Ask, over: Answer): void {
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
    for (const line of this.#connections) line.close()
  }
}

/**
 * Naive clients that cause a retry storm: a request that is rejected, or gets no reply within a second, is retried up
 * to four times with no backoff. Each client has its own connection.
 */
import { ERRORS, GRANTED, OK } from '@leasehold/protocol'
import type { Callers } from '../load/disturbed-load.js'
import type { Done, Unit } from '../load/driver.js'
import { OUTCOMES, outcomeOf } from '../raw/flood.js'
import { ReconnectingSession, rotateUrls } from '../raw/reconnecting-session.js'
import type { RawSession, ReplyCallback } from '../raw/session.js'

const ATTEMPTS = 5
const TIMEOUT_MS = 1_000
/** Short, so that leases granted after the client gave up expire soon. */
const TTL_MS = 5_000
const FAILED = OUTCOMES.indexOf('failed')

type SendAttempt = (session: RawSession, attempt: number, onReply: ReplyCallback) => void

export class RetryStorm implements Callers {
  readonly counts = { requests: 0, attempts: 0 }
  readonly #connections: readonly ReconnectingSession[]
  readonly #prefix: string
  #next = 0

  private constructor(connections: readonly ReconnectingSession[], prefix: string) {
    this.#connections = connections
    this.#prefix = prefix
  }

  static async open(urls: readonly string[], count: number, name: string): Promise<RetryStorm> {
    const connect = (_: unknown, i: number) =>
      ReconnectingSession.open(rotateUrls(urls, i), `bench-${name}-${i}`, TIMEOUT_MS)
    return new RetryStorm(await Promise.all(Array.from({ length: count }, connect)), `bench/${name}/`)
  }

  readonly cycle: Unit = (_user: number, done: Done) => {
    const number = this.#next++
    const connection = this.#connections[number % this.#connections.length]!
    // An attempt that timed out may have been granted, so each attempt uses a new name.
    const nameOf = (attempt: number) => `${this.#prefix}${number}/${attempt}`
    let name = ''
    const acquire: SendAttempt = (session, attempt, onReply) => {
      name = nameOf(attempt)
      session.acquire(name, 'holder', TTL_MS, onReply)
    }
    this.#sendWithRetries(connection, acquire, (code, fields) => {
      if (code !== OK) return done(false, outcomeOf(code))
      const token = GRANTED.decode(fields).token
      this.#sendWithRetries(
        connection,
        (session, _attempt, onReply) => session.release(name, token, onReply),
        (ended) => {
          // The lease is already gone if an earlier attempt timed out but was executed.
          const released = ended === OK || ended === ERRORS.LEASE_LOST.wire || ended === ERRORS.LEASE_NOT_FOUND.wire
          done(released, outcomeOf(released ? OK : ended))
        },
      )
    })
  }

  #sendWithRetries(connection: ReconnectingSession, send: SendAttempt, onDone: ReplyCallback): void {
    this.counts.requests++
    const attempt = (number: number) => {
      this.counts.attempts++
      send(connection.session, number, (code, fields) => {
        const shouldRetry = number < ATTEMPTS && code !== OK && outcomeOf(code) !== FAILED
        if (shouldRetry) attempt(number + 1)
        else onDone(code, fields)
      })
    }
    attempt(1)
  }

  async close(): Promise<void> {
    for (const connection of this.#connections) connection.close()
  }
}

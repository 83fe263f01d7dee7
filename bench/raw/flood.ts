/**
 * Cycles of acquire and release over raw sessions that do not cooperate: nobody cares when he may come back, and each request has a second. What
 * begins in one turn of the loop shares frames, so that the one process that offers all this is faster than whoever serves it.
 */
import { ERRORS, OK } from '@leasehold/protocol'
import type { Done, Unit } from '../load/driver.js'
import { Turns } from '../load/round-robin.js'
import { Redialed, urlsFrom } from './reconnecting-session.js'
import { GONE, LATE, type RawSession } from './session.js'

const SESSIONS = 32
const PATIENCE_MS = 1_000
/** What was granted too late for anybody to notice ends by itself. */
const TTL_MS = 5_000

/** What a cycle can turn out to be. `failed`: any other answer, and none is expected. */
export const ENDS = ['served', 'refused', 'late', 'gone', 'failed'] as const
const [SERVED, REFUSED, TOO_LATE, LOST, FAILED] = [0, 1, 2, 3, 4]
const REFUSALS: ReadonlySet<number> = new Set([ERRORS.OVERLOADED.wire, ERRORS.LIMIT_REACHED.wire])

/** An index into ENDS. */
export function endOf(code: number): number {
  if (code === OK) return SERVED
  if (REFUSALS.has(code)) return REFUSED
  if (code === LATE) return TOO_LATE
  return code === GONE ? LOST : FAILED
}

export class RawFlood {
  readonly #sessions: readonly Redialed[]
  readonly #prefix: string
  readonly #turns: Turns
  #next = 0

  private constructor(sessions: readonly Redialed[], prefix: string) {
    this.#sessions = sessions
    this.#turns = new Turns(sessions.length)
    this.#prefix = prefix
  }

  /** Sessions are spread over all the urls. `name`: of this load, and the beginning of its clients' names; `alone`: all of it is one client's. */
  static async open(
    urls: readonly string[],
    name: string,
    { sessions = SESSIONS, alone = false } = {},
  ): Promise<RawFlood> {
    const one = (i: number) => Redialed.open(urlsFrom(urls, i), alone ? name : `${name}-${i}`, PATIENCE_MS)
    return new RawFlood(await Promise.all(Array.from({ length: sessions }, (_, i) => one(i))), `bench/${name}/`)
  }

  /** How often a session was closed by the other side. */
  get lost(): number {
    return this.#sessions.reduce((sum, { lost }) => sum + lost, 0)
  }

  #session(): RawSession {
    return this.#sessions[this.#turns.next()]!.session
  }

  readonly cycle: Unit = (_slot: number, done: Done) => {
    const session = this.#session()
    const name = this.#prefix + this.#next++
    session.acquire(name, 'holder', TTL_MS, (code, fields) => {
      if (code !== OK) return done(false, endOf(code))
      session.release(name, fields[0] as number, (ended) => done(ended === OK, endOf(ended)))
    })
  }

  /** An acquire whose time is over when it comes, which a member turns away by its header. It ends well when it is refused. */
  readonly refusal: Unit = (_slot: number, done: Done) => {
    const name = this.#prefix + this.#next++
    this.#session().acquire(name, 'holder', TTL_MS, (code) => done(endOf(code) === REFUSED, endOf(code)), 0)
  }

  close(): void {
    for (const one of this.#sessions) one.close()
  }
}

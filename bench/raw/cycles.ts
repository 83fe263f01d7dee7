/** Acquire/release cycles over raw sessions. Each unit acquires a lease under a new name and releases it. */
import { GRANTED, OK } from '@leasehold/protocol'
import type { Done, Unit } from '../load/driver.js'
import type { Item } from '../load/fill.js'
import type { RawSession } from './session.js'
import { untilAdmitted } from './until-admitted.js'

const TTL_MS = 60_000

export function rawCycles(sessions: readonly RawSession[], prefix: string): Unit {
  let next = 0
  return (user: number, done: Done) => {
    const session = sessions[user % sessions.length]!
    const name = `${prefix}/${next++}`
    session.acquire(name, 'holder', TTL_MS, (code, fields) => {
      if (code !== OK) return done(false)
      session.release(name, GRANTED.decode(fields).token, (ended) => done(ended === OK))
    })
  }
}

/** The same cycles as setup, which retries what the server sheds. */
export function setupCycles(sessions: readonly RawSession[], prefix: string): Item {
  let next = 0
  return (n, done) => {
    const session = sessions[n % sessions.length]!
    const name = `${prefix}/${next++}`
    const release = (token: number) =>
      untilAdmitted(
        (onReply) => session.release(name, token, onReply),
        (code) => done(code === OK),
      )
    untilAdmitted(
      (onReply) => session.acquire(name, 'holder', TTL_MS, onReply),
      (code, fields) => (code === OK ? release(GRANTED.decode(fields).token) : done(false)),
    )
  }
}

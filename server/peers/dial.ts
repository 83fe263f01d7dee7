/** One attempt at a link: connect, say who we are, hear who they are. Bounded in time; gives one outcome, or none once it is cancelled. */
import { isIP, type Socket } from 'node:net'
import type { Clock } from '../ports/index.js'
import type { Address } from './address.js'
import { encodeGreeting, type Greeting, HandshakeError } from './handshake.js'
import { type Greeted, readGreeting } from './handshake-reader.js'
import type { Sockets } from './sockets.js'

/** A system's resolver may ask three nameservers in turn, twice, for five seconds each. */
const LOOK_UP_MS = 30_000

export interface Dialled {
  readonly socket: Socket
  readonly greeting: Greeting
  readonly rest: Uint8Array
}

export interface DialOptions {
  readonly address: Address
  readonly greeting: Greeting
  /** Who has to be there; null: any member. Nobody else is greeted. */
  readonly member: string | null
  readonly sockets: Sockets
  readonly clock: Clock
  /** From the moment at which the address is known to the greeting. */
  readonly withinMs: number
  /** The greeting leaves now. */
  readonly greets?: () => void
}

/** Calls `done` once, with the listener's greeting or why there is none. Returns a function that gives up without a call. */
export function dial(options: DialOptions, done: (outcome: Dialled | Error) => void): () => void {
  const { address, greeting, member, sockets, clock, withinMs, greets } = options
  const socket = sockets.dial(address)
  socket.unref()
  let ready = false
  socket.once(sockets.ready, () => {
    ready = true
    const fault = sockets.faultOf(socket, member)
    if (fault !== null) {
      socket.destroy(new HandshakeError(fault))
      return
    }
    greets?.()
    socket.write(encodeGreeting(greeting))
  })
  const greeted = (outcome: Greeted | Error) =>
    done(
      outcome instanceof Error
        ? sockets.explain(outcome, ready)
        : { socket, greeting: outcome.greeting, rest: outcome.rest },
    )
  const stop = readGreeting(socket, clock, withinMs, greeted, isIP(address.host) === 0 ? LOOK_UP_MS : 0)
  return () => {
    stop()
    socket.destroy()
  }
}

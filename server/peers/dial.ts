/** One outgoing connection attempt: connects, sends a handshake and reads the response, within a timeout. */
import { isIP, type Socket } from 'node:net'
import type { Clock } from '../ports/index.js'
import type { Address } from './address.js'
import { encodeGreeting, type Greeting, HandshakeError } from './handshake.js'
import { type Greeted, readGreeting } from './handshake-reader.js'
import type { Sockets } from './sockets.js'

/** The system resolver may try three nameservers twice, for five seconds each. */
const LOOK_UP_MS = 30_000

export interface Dialled {
  readonly socket: Socket
  readonly greeting: Greeting
  readonly rest: Uint8Array
}

export interface DialOptions {
  readonly address: Address
  readonly greeting: Greeting
  /** The member that the certificate must name before the handshake is sent; null accepts any member. */
  readonly member: string | null
  readonly sockets: Sockets
  readonly clock: Clock
  /** Time from the end of the DNS lookup to the response. */
  readonly withinMs: number
  /** Called just before the handshake is written. */
  readonly greets?: () => void
}

/** Calls `done` once, with the response or an error. Returns a function that cancels the attempt without calling it. */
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

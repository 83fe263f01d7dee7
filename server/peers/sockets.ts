/**
 * Where connections come from. Everything else in this room sees sockets alone, so that another factory (tls-sockets.ts) takes this one's place
 * without a change anywhere else.
 */
import { connect, createServer, type Server, type Socket } from 'node:net'
import type { Address } from './address.js'

export interface Sockets {
  /** A connection under way. */
  dial(address: Address): Socket
  /** The event of a dialled one at which it may be written to. */
  readonly ready: 'connect' | 'secureConnect'
  /** Not listening yet. Calls `accept` for each connection that may speak, and `failed` for one that never could. */
  server(accept: (socket: Socket) => void, failed: (from: string, reason: string) => void): Server
  /**
   * Why whoever is at the other end of a connection that may speak is not this member; null where he is, or where nobody can tell. `member`: null
   * asks whether he is a member at all.
   */
  faultOf(socket: Socket, member: string | null): string | null
  /** Why a dialled connection failed, for people. `ready`: it could be written to. */
  explain(error: Error, ready: boolean): Error
}

export const plainSockets: Sockets = {
  ready: 'connect',
  dial: ({ host, port }) => connect({ host, port, noDelay: true }),
  server: (accept) => createServer({ noDelay: true, pauseOnConnect: false }, accept),
  faultOf: () => null,
  explain: (error) => error,
}

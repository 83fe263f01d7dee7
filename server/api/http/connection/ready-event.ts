/** The server event that signals a connection ready for HTTP. With TLS, `connection` fires before the handshake. */
import type { Server } from 'node:http'

export const readyEventOf = (server: Server): 'connection' | 'secureConnection' =>
  'setSecureContext' in server ? 'secureConnection' : 'connection'

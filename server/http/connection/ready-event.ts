/** The event at which a connection may speak. Behind TLS that is another one: the usual one comes before the handshake. */
import type { Server } from 'node:http'

export const readyEventOf = (server: Server): 'connection' | 'secureConnection' =>
  'setSecureContext' in server ? 'secureConnection' : 'connection'

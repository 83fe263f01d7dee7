/** All that the library takes from outside: clocks, sockets, unpredictable bytes. Tests and simulations bring their own. */
import { randomBytes } from 'node:crypto'
import { channel } from 'node:diagnostics_channel'
import type { Channels } from '../stats/types.js'
import { type Clocks, systemClocks } from '../time/clocks.js'
import { type Dial, dialWebSocket } from '../transport/socket.js'

export interface Environment {
  readonly clocks: Clocks
  readonly dial: Dial
  /** Unpredictable bytes: the session's id, and through it the jitter's seed. */
  randomBytes(count: number): Uint8Array
  /** Tells an operator what is wrong with the setting-up, and does not fail a call by itself. */
  warn?(detail: string): void
  /** Where whoever wants to can hear what clients do. */
  readonly channels?: Channels | undefined
}

export const systemEnvironment: Environment = {
  clocks: systemClocks,
  dial: dialWebSocket,
  randomBytes,
  warn: (detail) => process.emitWarning(detail, { type: 'LeaseholdWarning' }),
  channels: {
    request: channel('leasehold:request'),
    retry: channel('leasehold:retry'),
    connection: channel('leasehold:connection'),
    lease: channel('leasehold:lease'),
  },
}

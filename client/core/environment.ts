/** The client's interface to the outside, and its implementation on Node.js. */
import { randomBytes } from 'node:crypto'
import { channel } from 'node:diagnostics_channel'
import type { Channels } from '../stats/types.js'
import { type Clocks, systemClocks } from '../time/clocks.js'
import { coalescingLookup } from '../transport/dns-lookup.js'
import { type Dial, dialWebSocket, webSocketDialer } from '../transport/socket.js'
import { type ExitWatcher, emitWarning, watchExit } from '../util/process-exit.js'
import type { OptionLabels } from './config.js'

/** Everything the client takes from its host: clocks, sockets, randomness and variables. Tests replace it. */
export interface Environment {
  /** The clocks and timers. */
  readonly clocks: Clocks
  /** Opens a connection to a member. */
  readonly dial: Dial
  /** Cryptographically random bytes. They become the session id, which also seeds the jitter. */
  randomBytes(count: number): Uint8Array
  /** Reports a problem that an operator should know about but that does not fail a call. */
  warn?(detail: string): void
  /** Calls `watcher` when the process ends, unless the returned function has been called. */
  watchExit?(watcher: ExitWatcher): () => void
  /** Reads an environment variable, for a client without `endpoints`. If this is absent, no variable is set. */
  readVariable?(name: string): string | undefined
  /** Internal: for a command that sets options from its flags. */
  readonly labels?: OptionLabels
  /** The channels on which the client publishes diagnostic events. */
  readonly channels?: Channels | undefined
}

/** The default environment: real clocks, WebSockets, process warnings, `process.env` and `node:diagnostics_channel`. */
export const systemEnvironment: Environment = {
  clocks: systemClocks,
  dial: dialWebSocket,
  randomBytes,
  warn: emitWarning,
  watchExit,
  readVariable: (name) => process.env[name],
  channels: {
    request: channel('leasehold:request'),
    retry: channel('leasehold:retry'),
    connection: channel('leasehold:connection'),
    lease: channel('leasehold:lease'),
    acquire: channel('leasehold:acquire'),
    take: channel('leasehold:take'),
  },
}

/** The default environment, in which errors and warnings call these options by their labels. */
export const labeledEnvironment = (labels: OptionLabels): Environment => ({
  ...systemEnvironment,
  labels,
  dial: webSocketDialer(coalescingLookup(), labels),
})

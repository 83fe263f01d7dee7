/** What the routes share. Made once, by createHttp. */

import type { Authenticator } from '../access/index.js'
import type { Intake } from '../intake/index.js'
import type { Clock, Random, Telemetry } from '../ports/index.js'
import type { PeerPort, Replica } from '../replica/index.js'
import type { Sessions } from '../session/index.js'
import type { ClientPort } from '../tls/index.js'
import type { PendingRequests } from './dispatch/pending-requests.js'
import type { HttpLimits } from './limits.js'
import type { MetricsSource } from './observability/telemetry.js'

export interface HttpInfo {
  readonly version: string
  /** The address at which clients reach this member, where it was told; else the one that is listened on. */
  readonly url?: string
}

export interface Context {
  readonly replica: Replica
  readonly intake: Intake
  readonly authenticator: Authenticator
  /** Null: plain HTTP. */
  readonly port: ClientPort | null
  readonly sessions: Sessions
  readonly pending: PendingRequests
  readonly clock: Clock
  readonly random: Random
  readonly telemetry: Telemetry
  readonly metrics: MetricsSource | null
  readonly limits: HttpLimits
  readonly version: string
  /** Absent if this server has no peer port. */
  readonly peers?: PeerPort
  /** A backup of this member's state. Left out: there is no such route. */
  readonly backup?: () => Promise<NodeJS.ReadableStream>
  /** Null until it listens. */
  readonly url: () => string | null
}

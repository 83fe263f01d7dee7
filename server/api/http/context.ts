/** The types that all routes share. `createHttp` builds the one `Context`. */
import type { TypeBoxTypeProvider } from '@fastify/type-provider-typebox'
import type {
  FastifyBaseLogger,
  FastifyInstance,
  RawReplyDefaultExpression,
  RawRequestDefaultExpression,
  RawServerDefault,
} from 'fastify'
import type { TlsClientPort } from '../../net/tls/index.js'
import type { Clock, Random, Telemetry } from '../../ports/index.js'
import type { PeerPort, Replica } from '../../replica/index.js'
import type { Authenticator } from '../access/index.js'
import type { Intake } from '../intake/index.js'
import type { Sessions } from '../session/index.js'
import type { PendingRequests } from './dispatch/pending-requests.js'
import type { HttpLimits } from './limits.js'
import type { MetricsSource } from './observability/telemetry.js'

export type App = FastifyInstance<
  RawServerDefault,
  RawRequestDefaultExpression,
  RawReplyDefaultExpression,
  FastifyBaseLogger,
  TypeBoxTypeProvider
>

export interface HttpInfo {
  readonly version: string
  readonly displayName?: string | undefined
  /** The URL advertised to clients. Default: the listen address. */
  readonly url?: string
}

export interface Context {
  readonly replica: Replica
  readonly intake: Intake
  readonly authenticator: Authenticator
  /** The TLS listener, or null for plain HTTP. */
  readonly port: TlsClientPort | null
  readonly sessions: Sessions
  readonly pending: PendingRequests
  readonly clock: Clock
  readonly random: Random
  readonly telemetry: Telemetry
  readonly metrics: MetricsSource | null
  readonly limits: HttpLimits
  readonly version: string
  /** The cluster's name, as this member was given it. */
  readonly displayName: string | null
  /** Absent if this server has no peer port. */
  readonly peers?: PeerPort
  /** Starts a backup of this member's state. Without it, the route is not registered. */
  readonly backup?: (takenAtMs: number) => Promise<NodeJS.ReadableStream>
  /** The URL at which clients reach this member. Null if none is advertised and the server is not listening yet. */
  readonly url: () => string | null
}

/** What a route submits to PendingRequests, and what it gets back. */
import type { OP, Reply, TakeRequest } from '@leasehold/protocol'
import type { Admission, AuthContext, Denial, Submitted } from '../../intake/index.js'
import type { LoadSheddingHeaders } from '../request/load-shedding-headers.js'

export interface CommandResult extends Reply {
  /** The request waited in a lease's queue, or for tokens. */
  readonly waited: boolean
  /** Set for a take that was admitted or denied. It has no `fields`. */
  readonly decision?: Admission | Denial
}

export interface Requester {
  readonly auth: AuthContext
  readonly bytes: number
  readonly loadShedding: LoadSheddingHeaders
  /** Calls `listener` when the connection closes. Returns a function that removes the listener. */
  onDisconnect(listener: () => void): () => void
}

export type Operation = Submitted & { readonly principal: string }

export type TakeOperation = { readonly op: typeof OP.take; readonly principal: string; readonly take: TakeRequest }

/** The part of etcd's v3 API that the etcd engine uses. Production speaks gRPC; the simulator has a model. */

/** One key, or with `end`, all keys with `key <= k < end`. */
export interface KeyRange {
  readonly key: string
  readonly end?: string
}

export interface KeyValue {
  readonly key: string
  readonly value: Uint8Array
}

/** Holds if the key has exactly this value. With null, it holds if no key in the range exists. */
export interface Comparison extends KeyRange {
  readonly value: Uint8Array | null
}

export type Operation =
  | ({ readonly kind: 'put' } & KeyValue)
  | ({ readonly kind: 'delete' } & KeyRange)
  | ({ readonly kind: 'get'; readonly limit?: number } & KeyRange)

/** Runs `success` if all comparisons hold, and `failure` otherwise. Atomic and linearizable. */
export interface Transaction {
  readonly compare?: readonly Comparison[]
  readonly success: readonly Operation[]
  readonly failure?: readonly Operation[]
}

export interface ResponseHeader {
  /** The id of the etcd cluster, in hex. */
  readonly clusterId: string
  readonly revision: number
}

export interface TransactionResult extends ResponseHeader {
  readonly succeeded: boolean
  /** For each operation that ran: the keys that a get found, in order. Empty for a put or a delete. */
  readonly results: readonly (readonly KeyValue[])[]
}

export interface WatchListener {
  /** Receives puts in revision order. Deletions are not reported. */
  puts(header: ResponseHeader, puts: readonly KeyValue[]): void
  /** The watch broke or its revision was compacted. Nothing follows. */
  ended(): void
}

/** The database of one node of etcd. Optional fields are absent if etcd did not report them. */
export interface DatabaseSize {
  /** The node's member id, in hex. */
  readonly node?: string
  /** etcd enforces its quota on this. Only a defragmentation reduces it. */
  readonly fileBytes: number
  /** Excludes free pages, which etcd reuses before it grows the file. */
  readonly usedBytes: number
  /** Infinite if etcd has no quota. */
  readonly quotaBytes?: number
  /** The alarms of all nodes, such as NOSPACE and CORRUPT. */
  readonly alarms?: readonly string[]
}

export interface CertificateExpiry {
  /** In Unix time. */
  readonly endMs: number
  /** Its subject. */
  readonly title: string
  /** It is one of this member's trusted CAs, and not a certificate that etcd presents. */
  readonly isTrustedCa: boolean
}

/** The outcome of a read over a new connection to one node. */
export interface EndpointReport {
  readonly endpoint: string
  /** Set if the endpoint's name has several IP addresses. */
  readonly address?: string
  readonly error?: EtcdError
  /** The value that was read, if the key exists. */
  readonly value?: Uint8Array | undefined
  readonly size?: DatabaseSize | undefined
  /** Of the certificates that verified the node, the first to expire. */
  readonly certificate?: CertificateExpiry | undefined
}

/** A request failed. A write may still have been executed, or may be executed later, whatever the kind. */
export class EtcdError extends Error {
  override readonly name = 'EtcdError'
  /** `full`: etcd has raised its space alarm. `denied`: certificates, credentials or permissions are wrong. */
  readonly kind: 'unavailable' | 'full' | 'denied'

  constructor(kind: EtcdError['kind'], message: string) {
    super(message)
    this.kind = kind
  }
}

/**
 * An endpoint belongs to another etcd than this member's. For the caller it is one more endpoint that is unavailable.
 */
export class ForeignEtcdError extends EtcdError {
  readonly endpoint: string

  constructor(endpoint: string, what: string, help = 'rejoin that node to its cluster, or remove it from --etcd') {
    super('unavailable', `etcd at ${endpoint} ${what}: ${help}`)
    this.endpoint = endpoint
  }
}

/** `running`: the error comes from a voting node of etcd, and not from the network. */
export type SurveyAnswer =
  | { readonly endpoint: string; readonly result: TransactionResult }
  | { readonly endpoint: string; readonly error: EtcdError; readonly running: boolean }

/** Every call ends in bounded time, and rejects only with EtcdError. After a failure, the next endpoint is used. */
export interface Etcd {
  /** The endpoint that new calls go to. */
  readonly endpoint: string
  transact(transaction: Transaction): Promise<TransactionResult>
  /** Watches from `revision` on, and returns a function that cancels. Never calls the listener synchronously. */
  watch(range: Required<KeyRange>, revision: number, listener: WatchListener): () => void
  /**
   * The size of the node in use. Where the quota or the alarms need more requests, a `quick` call leaves them
   * out. Later calls may move to etcd's leader.
   */
  size(options?: { readonly quick: boolean }): Promise<DatabaseSize>
  /**
   * Reads `key` from every address of every endpoint, as a member that had just started would: over a new connection,
   * and with the credentials that are now in the files. Changes neither etcd nor the endpoint in use. Never rejects.
   */
  inspect(key: string): Promise<readonly EndpointReport[]>
  /** Whether a read of `key` at this past revision fails, because a compaction has discarded it. */
  isCompacted(key: string, revision: number): Promise<boolean>
  /** Discards all of etcd's revisions before this one, for every key. Resolves if they are already discarded. */
  compact(revision: number): Promise<void>
  /** Sends new calls to the next endpoint, or over a new connection to the only one. Calls in flight continue. */
  switchEndpoint(): void
  /** Closes the connection to this endpoint, and moves on if it is the current one. Calls in flight continue. */
  disconnect(endpoint: string): void
  /**
   * Accepts only the etcd with this cluster id, or with null any. Elsewhere, calls fail with ForeignEtcdError and
   * watches end. A connection carries no write before it has shown the id.
   */
  pin(clusterId: string | null): void
  /**
   * Sends a transaction to every address of every endpoint, whatever is pinned. It opens at least `connections` new
   * connections in total, because a load balancer may send each to another node. Resolves after the last answer.
   */
  survey(transaction: Transaction, connections: number, onAnswer: (answer: SurveyAnswer) => void): Promise<void>
  /** Idempotent. */
  close(): void
}

/** The `Etcd` port over gRPC. It uses one endpoint at a time, and moves to the next when that one fails. */
import type {
  Comparison,
  DatabaseSize,
  Etcd,
  KeyRange,
  KeyValue,
  Operation,
  ResponseHeader,
  Transaction,
  TransactionResult,
  WatchListener,
} from '../ports/index.js'
import { EtcdError } from '../ports/index.js'
import { Connection, type ConnectionOptions, ReplacedChannelError } from './connection.js'
import { toEtcdError } from './errors.js'
import {
  COMPACT,
  type Int64,
  type Method,
  NO_DELETIONS,
  PAST_RANGE,
  STATUS,
  TARGET,
  TXN,
  WATCH,
  type WatchResponse,
  type WireHeader,
} from './schema.js'

export interface GrpcEtcdOptions extends ConnectionOptions {
  /** URLs that start with http:// or https://. */
  readonly endpoints: readonly string[]
}

const toNumber = (value: Int64): number => Number(value.toString())

const toHeader = ({ clusterId, revision }: WireHeader): ResponseHeader => ({
  clusterId: clusterId.toString(16),
  revision: toNumber(revision),
})

/** An empty value is left out on the wire, and decodes as an empty array. */
const toKeyValue = ({ key, value }: KeyValue): KeyValue => ({ key, value: value.length > 0 ? value : new Uint8Array() })

const encodeComparison = ({ value, ...range }: Comparison): object =>
  value === null ? { ...range, target: TARGET.version, version: 0 } : { ...range, target: TARGET.value, value }

const encodeOperation = (operation: Operation): object => ({ [operation.kind]: operation })

export class GrpcEtcd implements Etcd {
  readonly #options: GrpcEtcdOptions
  readonly #connections = new Map<string, Connection>()
  /** Ends each open watch. */
  readonly #watches = new Set<() => void>()
  #current = 0
  #closed = false

  constructor(options: GrpcEtcdOptions) {
    this.#options = options
  }

  get endpoint(): string {
    return this.#options.endpoints[this.#current]!
  }

  async transact({ compare = [], success, failure = [] }: Transaction): Promise<TransactionResult> {
    const { header, succeeded, results } = await this.#call(TXN, {
      compare: compare.map(encodeComparison),
      success: success.map(encodeOperation),
      failure: failure.map(encodeOperation),
    })
    return { ...toHeader(header), succeeded, results: results.map(({ found }) => found?.keys.map(toKeyValue) ?? []) }
  }

  watch(range: Required<KeyRange>, revision: number, listener: WatchListener): () => void {
    let cancelStream = (): void => {}
    const cancel = (): boolean => {
      const wasOpen = this.#watches.delete(end)
      if (wasOpen) cancelStream()
      return wasOpen
    }
    const end = (): void => {
      if (cancel()) listener.ended()
    }
    const onResponse = ({ header, canceled, events }: WatchResponse): void => {
      if (canceled) end()
      const puts = events.map(({ put }) => toKeyValue(put))
      if (puts.length > 0 && this.#watches.has(end)) listener.puts(toHeader(header), puts)
    }
    const open = async (): Promise<void> => {
      const stream = await this.#connection(this.endpoint).stream(WATCH)
      stream.on('data', onResponse).on('error', end).on('end', end)
      cancelStream = () => stream.cancel()
      if (!this.#watches.has(end)) cancelStream()
      else stream.write({ create: { ...range, revision, filters: [NO_DELETIONS], fragment: true } })
    }
    this.#watches.add(end)
    open().catch(end)
    return cancel
  }

  async size(): Promise<DatabaseSize> {
    const { fileBytes, usedBytes, quotaBytes } = await this.#call(STATUS, {})
    const size = { fileBytes: toNumber(fileBytes), usedBytes: toNumber(usedBytes) || toNumber(fileBytes) }
    return toNumber(quotaBytes) > 0 ? { ...size, quotaBytes: toNumber(quotaBytes) } : size
  }

  async isCompacted(key: string, revision: number): Promise<boolean> {
    return (await this.#call(PAST_RANGE, { key, revision }, /has been compacted/)) === undefined
  }

  async compact(revision: number): Promise<void> {
    await this.#call(COMPACT, { revision }, /has been compacted/)
  }

  /** Watches end too: the old endpoint may be frozen, and a watch on it would just stay silent. */
  switchEndpoint(): void {
    this.#connections.get(this.endpoint)?.onSilence()
    this.#current = (this.#current + 1) % this.#options.endpoints.length
    for (const end of [...this.#watches]) queueMicrotask(end)
  }

  close(): void {
    this.#closed = true
    for (const end of [...this.#watches]) end()
    for (const connection of this.#connections.values()) connection.close()
    this.#connections.clear()
  }

  #connection(endpoint: string): Connection {
    if (this.#closed) throw new Error('the client is closed')
    const connection = this.#connections.get(endpoint) ?? new Connection(endpoint, this.#options)
    this.#connections.set(endpoint, connection)
    return connection
  }

  /** An error that matches `harmless` is no failure: the call resolves with undefined. */
  async #call<Response>(method: Method<Response>, request: object, harmless?: RegExp): Promise<Response> {
    const { endpoint } = this
    let connection: Connection
    try {
      connection = this.#connection(endpoint)
    } catch (error) {
      throw new EtcdError('denied', `cannot use --etcd-ca, --etcd-cert or --etcd-key: ${(error as Error).message}`)
    }
    try {
      const response = await connection.call(method, request)
      // etcd was only slow. Going back saves the round trips of connecting to the next endpoint.
      if (!this.#connections.get(this.endpoint)?.answering) this.#current = this.#options.endpoints.indexOf(endpoint)
      return response
    } catch (error) {
      const { message } = error as Error
      if (harmless?.test(message)) return undefined as Response
      const failure = toEtcdError(endpoint, method, error as Error)
      // Most errors from etcd itself show that the connection is worth keeping. A node without a leader may be the only
      // one cut off, and behind a load balancer only a new connection can reach another.
      const usable = /etcdserver:|auth:/.test(message) && !/no leader|for learner/.test(message)
      const isCurrent = this.#connections.get(endpoint) === connection && !(error instanceof ReplacedChannelError)
      if (!usable && isCurrent) {
        this.#connections.delete(endpoint)
        connection.close()
      }
      if ((!usable || failure.kind === 'unavailable') && isCurrent && endpoint === this.endpoint) this.switchEndpoint()
      throw failure
    }
  }
}

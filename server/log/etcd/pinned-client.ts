/**
 * A gRPC client that talks only to the etcd with a given cluster id. Only responses carry that id, so on a new socket
 * an empty transaction goes ahead of anything that writes.
 */
import { type CallOptions, type Client, connectivityState, type Metadata } from '@grpc/grpc-js'
import { ForeignEtcdError } from '../../ports/index.js'
import { COMPACT, TXN, type WireHeader } from './schema.js'

type CallError = Error & { readonly details?: string }
type Callback<Response> = (error: CallError | null, response?: Response) => void

function writes(path: string, request: object): boolean {
  const { success = [], failure = [] } = request as { success?: object[]; failure?: object[] }
  return path === COMPACT.path || [...success, ...failure].some((operation) => !('get' in operation))
}

export class PinnedClient {
  readonly #client: Client
  readonly #endpoint: string
  readonly #pinned: () => string | null
  /** The id in the last response on the current socket. */
  #clusterId: string | null = null

  constructor(client: Client, endpoint: string, pinned: () => string | null = () => null) {
    this.#client = client
    this.#endpoint = endpoint
    this.#pinned = pinned
  }

  makeUnaryRequest<Response>(
    path: string,
    encode: (request: object) => Buffer,
    decode: (bytes: Buffer) => Response,
    request: object,
    metadata: Metadata,
    options: CallOptions & { readonly deadline: number },
    callback: Callback<Response>,
  ): void {
    this.#forgetClosedSocket()
    const timeoutMs = options.deadline - Date.now()
    const send = (): void => {
      const renewed = { ...options, deadline: Date.now() + timeoutMs }
      this.#client.makeUnaryRequest(path, encode, decode, request, metadata, renewed, this.#checked(callback))
    }
    const afterCheck: Callback<unknown> = (error) => {
      try {
        if (error) throw error
        send()
      } catch (failure) {
        // The client may also have been closed meanwhile.
        callback(failure as Error)
      }
    }
    const pinned = this.#pinned()
    if (pinned === null || pinned === this.#clusterId || !writes(path, request)) send()
    else
      this.#client.makeUnaryRequest(TXN.path, TXN.encode, TXN.decode, {}, metadata, options, this.#checked(afterCheck))
  }

  makeBidiStreamRequest<Response>(
    path: string,
    encode: (request: object) => Buffer,
    decode: (bytes: Buffer) => Response,
    metadata: Metadata,
  ) {
    this.#forgetClosedSocket()
    return this.#client.makeBidiStreamRequest(path, encode, decode, metadata)
  }

  close(): void {
    this.#client.close()
  }

  /** The channel reconnects by itself, and may then reach another node. */
  #forgetClosedSocket(): void {
    if (this.#client.getChannel().getConnectivityState(false) !== connectivityState.READY) this.#clusterId = null
  }

  #checked<Response>(callback: Callback<Response>): Callback<Response> {
    return (error, response) => {
      const found = (response as { header?: WireHeader | null } | undefined)?.header?.clusterId.toString(16)
      const pinned = this.#pinned()
      if (found !== undefined) this.#clusterId = found
      if (found === undefined || pinned === null || found === pinned) callback(error, response)
      else callback(new ForeignEtcdError(this.#endpoint, `has the cluster id ${found} instead of ${pinned}`))
    }
  }
}

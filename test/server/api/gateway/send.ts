/** Sends one HTTP request to a loopback port, on a new connection. */
import { type IncomingHttpHeaders, type IncomingMessage, type OutgoingHttpHeaders, request } from 'node:http'
import { type RequestOptions, request as secureRequest } from 'node:https'
import { text } from 'node:stream/consumers'

export interface Received {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

/** Uses TLS if `options` has a `ca`. */
export async function send(
  port: number,
  path: string,
  headers: OutgoingHttpHeaders = {},
  { body, ...options }: RequestOptions & { readonly body?: string } = {},
): Promise<Received> {
  const start = options.ca === undefined ? request : secureRequest
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    start({ host: '127.0.0.1', port, path, headers, agent: false, ...options }, resolve)
      .on('error', reject)
      .end(body)
  })
  return { status: response.statusCode!, headers: response.headers, body: await text(response) }
}

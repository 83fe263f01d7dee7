/** Error responses for requests that Node rejects before Fastify sees them. */
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { problem } from './problem.js'

interface ParseError extends Error {
  readonly code?: string
}

/** Handles `clientError`. Never writes once a response has begun. A timeout gets 408, which proxies understand. */
export function handleClientError(error: ParseError, socket: Socket): void {
  if (error.code === 'ECONNRESET' || socket.destroyed || !socket.writable || socket.bytesWritten > 0) {
    socket.destroy()
    return
  }
  if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT')
    sendAndClose(socket, '408 Request Timeout', 'the request was not received in time')
  else if (error.code === 'HPE_HEADER_OVERFLOW')
    sendAndClose(socket, '413 Content Too Large', 'the header is too large')
  else sendAndClose(socket, '400 Bad Request', 'malformed HTTP/1.1 request')
}

/** Rejects an Expect header other than 100-continue. */
export function rejectExpectation(_request: IncomingMessage, response: ServerResponse): void {
  const body = JSON.stringify(problem('INVALID_ARGUMENT', 'Expect: only 100-continue is supported'))
  response.writeHead(400, { 'content-type': 'application/problem+json', connection: 'close' }).end(body)
}

function sendAndClose(socket: Socket, status: string, detail: string): void {
  const code = status.startsWith('413') ? 'TOO_LARGE' : 'INVALID_ARGUMENT'
  const body = JSON.stringify({ ...problem(code, detail), status: Number.parseInt(status, 10) })
  const head = [
    `HTTP/1.1 ${status}`,
    'Content-Type: application/problem+json',
    `Content-Length: ${Buffer.byteLength(body)}`,
    'Connection: close',
  ]
  socket.end(`${head.join('\r\n')}\r\n\r\n${body}`)
}

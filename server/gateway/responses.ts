/**
 * Writes the responses to checks. Only configuration errors have a body: nginx and Caddy close a connection whose body
 * they do not read, so a flood of denials would cost a connection each.
 */
import type { ServerResponse } from 'node:http'
import {
  ERRORS,
  type ErrorCode,
  type Exceeded,
  rateLimitHeaderValues,
  retryAfter,
  retryDelayMs,
  type Taken,
} from '@leasehold/protocol'
import { corsHeaders } from './cors.js'
import { GATEWAY_LIMITS as L } from './limits.js'

export function sendAdmitted(response: ServerResponse, quota: string, taken: Taken): void {
  if (taken.shadow) {
    response.writeHead(204).end()
    return
  }
  const { rateLimit, policy } = rateLimitHeaderValues(quota, taken)
  response.writeHead(204, ['RateLimit', rateLimit, 'RateLimit-Policy', policy]).end()
}

export function sendDenied(response: ServerResponse, quota: string, exceeded: Exceeded): void {
  const { reason } = exceeded
  const nextMs = retryDelayMs(exceeded)
  const { rateLimit, policy } = rateLimitHeaderValues(quota, { ...exceeded, nextMs })
  sendRejection(response, 'QUOTA_EXCEEDED', {
    'Retry-After': retryAfter(nextMs),
    RateLimit: rateLimit,
    'RateLimit-Policy': policy,
    ...(reason !== undefined && { 'Leasehold-Reason': reason }),
  })
}

/**
 * The cluster has no room for the key's usage. After a 503, nginx would try the other members, and fail open if the last
 * one is down.
 */
export function sendNoRoom(response: ServerResponse): void {
  sendRejection(response, 'QUOTA_EXCEEDED', {
    'Retry-After': retryAfter(L.noRoomRetryMs),
    'Leasehold-Error': 'LIMIT_REACHED',
  })
}

/** Sends an error that the gateway's operator must fix, as a problem document. */
export function sendProblem(response: ServerResponse, code: ErrorCode, detail: string): void {
  const { title, status, retryable } = ERRORS[code]
  const headers = { 'Content-Type': 'application/problem+json', ...(status === 405 && { Allow: 'GET' }) }
  sendRejection(response, code, headers, JSON.stringify({ title, status, detail, code, retryable }))
}

export function sendRejection(response: ServerResponse, code: ErrorCode, headers: object = {}, body = ''): void {
  const common = { 'Leasehold-Error': code, 'Cache-Control': 'no-store', 'Content-Length': Buffer.byteLength(body) }
  // A problem document is for the operator, and no web page may read it.
  const cors = body === '' && corsHeaders(response.req.rawHeaders)
  response.writeHead(ERRORS[code].status, { ...common, ...headers, ...cors }).end(body)
}

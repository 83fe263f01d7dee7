/**
 * Parses and creates `traceparent` headers (W3C Trace Context, level 1). An invalid header starts a new trace. Each
 * request is logged under a new span ID.
 */
import type { IncomingMessage } from 'node:http'
import type { Random } from '../../../ports/index.js'

export interface Trace {
  /** Null if the header was invalid. */
  readonly traceId: string | null
  readonly sampled: boolean
}

/** Future versions may append fields to the four of version 00. */
const HEADER = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/
const UNTRACED: Trace = { traceId: null, sampled: false }

/** Returns null if there is no header, in which case the request is logged without a trace. */
export function parseTraceparent(request: Pick<IncomingMessage, 'headers' | 'rawHeaders'>): Trace | null {
  const header = request.headers.traceparent
  if (header === undefined) return null
  // Node joins repeated headers into one value, but a repeated traceparent is invalid.
  const count = request.rawHeaders.filter((name, at) => at % 2 === 0 && name.toLowerCase() === 'traceparent').length
  const [, version, traceId, parentId, flags = '', more] = (count === 1 && HEADER.exec(String(header).trim())) || []
  if (traceId === undefined || parentId === undefined || version === 'ff') return UNTRACED
  if (version === '00' && more !== undefined) return UNTRACED
  if (/^0+$/.test(traceId) || /^0+$/.test(parentId)) return UNTRACED
  return { traceId, sampled: (Number.parseInt(flags, 16) & 1) === 1 }
}

/** A `traceparent` value with a new span ID, for logging or for calls made on behalf of the request. */
export function createTraceparent({ traceId, sampled }: Trace, random: Random): string {
  return `00-${traceId ?? randomId(random, 16)}-${randomId(random, 8)}-${sampled ? '01' : '00'}`
}

/** Never all zeros, which is an invalid ID. */
function randomId(random: Random, bytes: number): string {
  const id = Buffer.from(random.bytes(bytes)).toString('hex')
  return /^0+$/.test(id) ? id.replace(/.$/, '1') : id
}

/**
 * The trace that a request belongs to, by the header `traceparent` (W3C Trace Context, level 1). What is no valid header is as if it had not come,
 * and a new trace begins; what is told of the request stands under a span of its own.
 */
import type { IncomingMessage } from 'node:http'
import type { Random } from '../../ports/index.js'

export interface Trace {
  /** Null where the header was of no use. */
  readonly traceId: string | null
  readonly sampled: boolean
}

/** Later versions may put more behind the four fields that this one has. */
const HEADER = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/
const UNTRACED: Trace = { traceId: null, sampled: false }

/** Null where there is no such header: whoever does not trace is told nothing of traces. */
export function parseTraceparent(request: Pick<IncomingMessage, 'headers' | 'rawHeaders'>): Trace | null {
  const header = request.headers.traceparent
  if (header === undefined) return null
  // Of several headers Node makes one.
  const count = request.rawHeaders.filter((name, at) => at % 2 === 0 && name.toLowerCase() === 'traceparent').length
  const [, version, traceId, parentId, flags = '', more] = (count === 1 && HEADER.exec(String(header).trim())) || []
  if (traceId === undefined || parentId === undefined || version === 'ff') return UNTRACED
  if (version === '00' && more !== undefined) return UNTRACED
  if (/^0+$/.test(traceId) || /^0+$/.test(parentId)) return UNTRACED
  return { traceId, sampled: (Number.parseInt(flags, 16) & 1) === 1 }
}

/** The header for what is told, or asked for, on behalf of the request. */
export function createTraceparent({ traceId, sampled }: Trace, random: Random): string {
  return `00-${traceId ?? randomId(random, 16)}-${randomId(random, 8)}-${sampled ? '01' : '00'}`
}

/** Never all zeros, which stands for none. */
function randomId(random: Random, bytes: number): string {
  const id = Buffer.from(random.bytes(bytes)).toString('hex')
  return /^0+$/.test(id) ? id.replace(/.$/, '1') : id
}

/** Parses the optional headers that guide load shedding: remaining time, attempt number and criticality. */

import type { IncomingHttpHeaders } from 'node:http'
import { CRITICALITY, type Criticality, type CriticalityName, LIMITS, ProtocolError } from '@leasehold/protocol'

export interface LoadSheddingHeaders {
  /** Null if the header is absent. */
  readonly remainingMs: number | null
  readonly attempt: number
  readonly criticality: Criticality
}

export const DEFAULT_LOAD_SHEDDING: LoadSheddingHeaders = {
  remainingMs: null,
  attempt: 1,
  criticality: CRITICALITY.default,
}

/** Throws ProtocolError INVALID_ARGUMENT. */
export function parseLoadSheddingHeaders(headers: IncomingHttpHeaders): LoadSheddingHeaders {
  const remaining = headers['leasehold-remaining-ms']
  const attempt = headers['leasehold-attempt']
  const criticality = headers['leasehold-criticality']
  if (remaining === undefined && attempt === undefined && criticality === undefined) return DEFAULT_LOAD_SHEDDING
  return {
    remainingMs:
      remaining === undefined ? null : parseInteger(remaining, 'Leasehold-Remaining-Ms', 0, LIMITS.waitMsMax),
    attempt: attempt === undefined ? 1 : parseInteger(attempt, 'Leasehold-Attempt', 1, 65_535),
    criticality: criticality === undefined ? CRITICALITY.default : parseCriticality(criticality),
  }
}

/** Parses a header's value. Throws ProtocolError INVALID_ARGUMENT. */
export function parseInteger(text: string | string[], name: string, min: number, max: number): number {
  const digits = max < 1e9 ? /^\d{1,9}$/ : /^\d{1,16}$/
  const value = typeof text === 'string' && digits.test(text) ? Number(text) : Number.NaN
  if (value >= min && value <= max) return value
  throw new ProtocolError('INVALID_ARGUMENT', `${name}: must be a whole number from ${min} to ${max}`)
}

function parseCriticality(text: string | string[]): Criticality {
  const value = Object.hasOwn(CRITICALITY, String(text)) ? CRITICALITY[text as CriticalityName] : undefined
  if (value !== undefined) return value
  throw new ProtocolError(
    'INVALID_ARGUMENT',
    `Leasehold-Criticality: must be one of ${Object.keys(CRITICALITY).join(', ')}`,
  )
}

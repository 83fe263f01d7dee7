/** What the fuzzer needs to know about a decoder, and the valid inputs that several decoders share. */
import { checkQuotaSpec, INTERNAL_OP, OP, ProtocolError, pack, quotaFields } from '@leasehold/protocol'

export interface Target {
  readonly samples: readonly Uint8Array[]
  /** The largest input that its transport lets through. */
  readonly bytesMax: number
  /** Adds the framing and checksums without which an input would be rejected before it reaches this decoder. */
  readonly wrap?: (input: Uint8Array) => Uint8Array
  readonly decode: (input: Uint8Array) => unknown
  /** The classes of the errors that reject an input. */
  readonly rejections: readonly (abstract new (
    ...args: never[]
  ) => Error)[]
}

export type Targets = Readonly<Record<string, Target>>

export const rejections = [ProtocolError]
export const SPEC = { bandwidths: [{ tokens: 10, perMs: 1_000 }] }
const ACQUIRE = [OP.acquire, 'p', 'jobs/a', 'host-1', 10_000, 5_000, -1, 0, 'é', 's:0', 1, 1, 0]
export const BATCH = pack([
  ACQUIRE,
  [OP.acquire, 'p', 'jobs/a', 'host-2', 10_000, 5_000, 0, 0, null],
  [OP.renew, 'p', 'jobs/a', 1],
  [OP.quotaSet, 'p', 'api', ...quotaFields(checkQuotaSpec(SPEC))],
  [INTERNAL_OP.noop],
])

export function u32(value: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value)
  return bytes
}

/** Each has a file GROUP-targets.ts, and is fuzzed in its own process. */
export const GROUPS = ['http', 'session', 'peers', 'storage'] as const

/**
 * Divides a member's heap into the budgets of everything that callers can make it keep, and derives the maximums that
 * follow from them.
 *
 * Invariants, which `assertHeapBudgets` checks:
 * - With every budget full, part of the heap is still free for the garbage collector.
 * - A member that installs a snapshot has room for two copies of the state and the usage. The second copy takes the
 *   room of clients and waiting takes: a member that is so far behind is unready, and sends its clients away.
 */
import { assertRules } from '@leasehold/protocol'
import { ACCESS_LIMITS, type JwtCacheLimits } from '../access/limits.js'
import { HTTP_LIMITS } from '../http/limits.js'
import { CLIENT_BYTES } from '../intake/index.js'
import { INTAKE_LIMITS } from '../intake/limits.js'
import { STATE_BUDGET } from '../replica/propose/state-budget.js'
import { USAGE_BUDGET } from '../replica/propose/usage-budget.js'
import { SEND_BUFFERS } from '../services/index.js'

const MIB = 1_048_576

/** The budget for clients is exceeded by the request entries that are kept for reuse. */
const SPARE = 1 + INTAKE_LIMITS.spareEntriesShare

export const HEAP = {
  /** Code, and the tables that have a small fixed size. */
  fixedBytes: 30 * MIB,
  /** Left free for the garbage collector. V8 gives up if collections take most of the time while less is free. */
  collectorShare: 0.2,
  /** A heap whose rest would be smaller than `restBytesWanted` leaves only this much free. */
  collectorMin: { bytes: 16 * MIB, share: 0.025 },
  /** With this rest, each maximum in the manual can be reached. */
  restBytesWanted: 232 * MIB,
  /** The state gets `stateShare` of the heap beyond this. */
  stateReservedBytes: 48 * MIB,
  stateShare: 1 / 3,
  stateBytesMin: 4 * MIB,
  /** The budget for send buffers, as a share of the heap's size. Most of it is outside the heap. */
  sendBuffersShare: 1 / 8,
  /** How the rest of the heap is divided. */
  rest: { clients: 0.8, takes: 0.04, caches: 0.16 },
  /** A smaller heap gets budgets that may not all fit at once. */
  smallestBytes: 96 * MIB,
  restBytesMin: 12 * MIB,
} as const

/** In bytes. */
export interface HeapBudgets {
  /** The default of `--state-bytes`. */
  readonly state: number
  /** The default of `--usage-bytes`. */
  readonly usage: number
  /** Connections, watches, waiting requests and requests in flight (intake/client-memory.ts). */
  readonly clients: number
  /** Takes that the quota service has not decided yet. */
  readonly takes: number
  /** Tables that drop entries when they are full. */
  readonly caches: number
  /** What clients have not read yet (session/send-buffers.ts). */
  readonly sendBuffers: number
}

const replicatedBytes = ({ state, usage }: Pick<HeapBudgets, 'state' | 'usage'>): number =>
  state * (1 + STATE_BUDGET.recordsShare) + usage

const usableBytes = (heapBytes: number): number => heapBytes * (1 - HEAP.collectorMin.share) - HEAP.collectorMin.bytes

/** The budgets of a process whose old generation may grow to `heapBytes`. */
export function heapBudgets(heapBytes: number): HeapBudgets {
  const stateShare = Math.floor((heapBytes - HEAP.stateReservedBytes) * HEAP.stateShare)
  const state = Math.min(Math.max(stateShare, HEAP.stateBytesMin), STATE_BUDGET.bytesMax)
  const usage = Math.floor(state * USAGE_BUDGET.stateShare)
  const sendBuffers = Math.floor(heapBytes * HEAP.sendBuffersShare)
  const assigned = HEAP.fixedBytes + replicatedBytes({ state, usage }) + sendBuffers * SEND_BUFFERS.heapShare
  const wanted = Math.min(usableBytes(heapBytes) - assigned, HEAP.restBytesWanted)
  const rest = Math.max(heapBytes * (1 - HEAP.collectorShare) - assigned, wanted, HEAP.restBytesMin)
  const partOf = (name: keyof typeof HEAP.rest): number => Math.floor(rest * HEAP.rest[name])
  return {
    state,
    usage,
    clients: Math.floor(partOf('clients') / SPARE),
    takes: partOf('takes'),
    caches: partOf('caches'),
    sendBuffers,
  }
}

/** Throws RangeError if the budgets do not fit the heap. */
export function assertHeapBudgets(heapBytes: number, budgets: HeapBudgets): void {
  const { clients, takes, caches, sendBuffers } = budgets
  const always = HEAP.fixedBytes + replicatedBytes(budgets)
  const serving = always + clients * SPARE + takes + caches + sendBuffers * SEND_BUFFERS.heapShare
  assertRules('heap', [
    [serving <= usableBytes(heapBytes), 'full budgets leave room for the garbage collector'],
    [always + replicatedBytes(budgets) <= heapBytes, 'a snapshot fits beside the state that it replaces'],
  ])
}

for (let bytes = HEAP.smallestBytes; bytes <= 65_536 * MIB; bytes *= 2) assertHeapBudgets(bytes, heapBudgets(bytes))

/** Each cache's share of their budget, the worst-case size of one entry, and the entries that it needs at most. */
export const CACHES = {
  /** Half of the share is for the JWTs' groups. */
  jwts: { share: 0.1, entryBytes: 2_048, max: ACCESS_LIMITS.cachedTokensMax },
} as const

export type CacheSizes = { readonly [Name in keyof typeof CACHES]: number }

/** The number of entries in each cache. */
export function cacheSizes({ caches }: HeapBudgets): CacheSizes {
  const sizes = Object.entries(CACHES).map(([name, { share, entryBytes, max }]) => [
    name,
    Math.min(max, Math.floor((caches * share) / entryBytes)),
  ])
  return Object.fromEntries(sizes)
}

export function jwtCacheLimits(budgets: HeapBudgets): JwtCacheLimits {
  const groupsBytes = Math.floor((budgets.caches * CACHES.jwts.share) / 2)
  return {
    tokensMax: cacheSizes(budgets).jwts,
    groupsBytesMax: Math.min(ACCESS_LIMITS.cachedGroupsBytesMax, groupsBytes),
  }
}

/** Connections over the limit, and as many TLS handshakes, may exceed their part of the budget by 1/32 of it. */
export function connectionsOverMax({ clients }: HeapBudgets): number {
  const bytes = CLIENT_BYTES.connection + 2 * CLIENT_BYTES.tls
  return Math.min(HTTP_LIMITS.connectionsOverMax, Math.floor(clients / 32 / bytes))
}

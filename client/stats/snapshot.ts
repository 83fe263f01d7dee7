/** The numbers of a client, as its users see them. */
import type { Core } from '../core/context.js'
import type { CacheCounts } from './recorder.js'
import type { CacheStats, ClientStats } from './types.js'

/** `leases`, `shards`: that are remembered. */
export function statsOf({ calls, contact, journal, thrift }: Core, leases: number, shards: number): ClientStats {
  const { requests, attempts, retries, heldBack, opened, failed } = journal
  return Object.freeze({
    requests,
    attempts,
    retries,
    heldBack,
    refusals: Object.freeze({ ...journal.refusals }),
    inFlight: calls.size,
    budgets: Object.freeze({
      requests: Math.floor(thrift.requests.tokens),
      renewals: Math.floor(thrift.renewals.tokens),
    }),
    connections: Object.freeze({ endpoint: contact.used, opened, failed }),
    caches: Object.freeze({ leases: cacheStats(journal.leases, leases), shards: cacheStats(journal.shards, shards) }),
  })
}

const cacheStats = ({ hits, misses }: CacheCounts, entries: number): CacheStats =>
  Object.freeze({ hits, misses, entries })

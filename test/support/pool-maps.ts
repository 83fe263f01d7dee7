/** Builders for pool maps and workers. */
import { checkPoolSpec, type PoolMap, type PoolSpec, type PoolWorker, WORKER } from '@leasehold/protocol'

const ZONES = ['a', 'b', 'c']

export const worker = (i: number, from: Partial<PoolWorker> = {}): PoolWorker => ({
  id: `w${String(i).padStart(4, '0')}`,
  zone: ZONES[i % ZONES.length]!,
  weight: 1,
  state: WORKER.up,
  place: -1,
  sinceMs: 0,
  weightBefore: 0,
  ...from,
})

export const workers = (count: number, from: Partial<PoolWorker> = {}): PoolWorker[] =>
  Array.from({ length: count }, (_, i) => worker(i, from))

export function poolMap(from: Partial<Omit<PoolMap, 'spec'>> & { readonly spec?: Partial<PoolSpec> } = {}): PoolMap {
  const { spec = {}, ...rest } = from
  return {
    name: 'ingest',
    epoch: 7,
    version: 9,
    clusterMs: 60_000,
    workers: workers(12),
    ...rest,
    spec: checkPoolSpec(spec),
  }
}

const WORKER_COUNTS = { up: 0, down: 0, waiting: 0, forgotten: 0, cordoned: 0 }
/** What a view of an empty pool has besides its map's name, epoch, version and spec. */
export const EMPTY_POOL = { ...WORKER_COUNTS, frozen: false, tenants: 0, sizedTenants: 0, largestShardSize: 4 }

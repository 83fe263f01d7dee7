/** Response bodies for pools, workers and shards. */

import {
  NO_HISTORY,
  type Peak,
  type PoolMap,
  type PoolSpec,
  type ShardView,
  WORKER,
  type WorkerState,
} from '@leasehold/protocol'
import type { Body } from '../schemas/bodies.js'

/** Omits vacant places, so that `workers` holds only real worker IDs. The `vacant` flag reports them. */
export const shardBody = (tenant: string, { workers, version, flags }: ShardView): Body<'AssignedShard'> => ({
  tenant,
  workers: workers.filter((id) => id !== ''),
  version,
  flags,
})

/** A pool spec as JSON, in a fixed field order. */
export function policyBody(spec: PoolSpec): Body<'PoolMapResponse'>['policy'] {
  const { shardSize, overlapMax, workersMax, lookbackMs, forgetMs, settleMs, replacementsMax, workerBytesMax } = spec
  return {
    shardSize,
    class: spec.class,
    overlapMax,
    workersMax,
    lookbackMs,
    forgetMs,
    settleMs,
    replacementsMax,
    workerBytesMax,
    metaBytesMax: spec.metaBytesMax,
    sizedTenantsMax: spec.sizedTenantsMax,
  }
}

/** Omits sizes that were removed, which the map keeps for lookback. */
export const sizesBody = ({ sizes = new Map() }: PoolMap): Body<'Sizes'>['sizes'] =>
  [...sizes].filter(([, { size }]) => size > 0).map(([tenant, { size }]) => ({ tenant, size }))

const peakBody = ({ value, untilMs }: Peak): Peak => ({ value, untilMs })

/** The complete map. Members in the same state return the same JSON text, from which the ETag is computed. */
export function mapBody(map: PoolMap, clusterId: string): Body<'PoolMapResponse'> {
  const { name, epoch, version, clusterMs, workers, spec, history = NO_HISTORY, sizes = [] } = map
  return {
    name,
    epoch,
    version,
    clusterId,
    clusterMs,
    workers: workers.map(
      ({ id, zone, weight, state, place, sinceMs, weightBefore, meta = null, cordoned = false }) => ({
        id,
        zone,
        weight,
        state: stateName(state),
        place: place < 0 ? null : place,
        sinceMs,
        weightBefore,
        meta,
        cordoned,
      }),
    ),
    sizes: sizesBody(map),
    policy: policyBody(spec),
    history: {
      shardSize: peakBody(history.shardSize),
      spares: peakBody(history.spares),
      departures: history.departures.map(({ id, zone, weight, untilMs }) => ({ id, zone, weight, untilMs })),
      sizes: [...sizes]
        .filter(([, { earlier }]) => earlier.value > 0)
        .map(([tenant, { earlier }]) => ({ tenant, ...peakBody(earlier) })),
    },
  }
}

export const poolNotFoundDetail = (name: string): string => `there is no pool ${name}`

const STATE_NAMES = new Map(Object.entries(WORKER).map(([name, state]) => [state, name as keyof typeof WORKER]))
export const stateName = (state: WorkerState): keyof typeof WORKER => STATE_NAMES.get(state)!

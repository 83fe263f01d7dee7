/** Response bodies for pools, workers and shards. */
import {
  type FreedFields,
  NO_HISTORY,
  OP,
  type Peak,
  type PoolChangedFields,
  type PoolCommand,
  type PoolMap,
  type PoolSpec,
  type ShardFields,
  WORKER,
  type WorkerFields,
  type WorkerState,
} from '@leasehold/protocol'

export function poolResultBody(command: PoolCommand, fields: readonly unknown[]): object {
  switch (command.op) {
    case OP.poolSet: {
      const [version, replayed] = fields as PoolChangedFields
      return { name: command.name, version, ...policyBody(command.spec), replayed }
    }
    case OP.poolDelete: {
      const [version, replayed] = fields as PoolChangedFields
      return { deleted: true, version, replayed }
    }
    case OP.workerJoin:
    case OP.workerCheckIn: {
      const [token, ttlMs, remainingMs, replayed, worker] = fields as WorkerFields
      return { pool: command.name, worker, token, ttlMs, remainingMs, replayed }
    }
    case OP.workerLeave:
      return { left: true }
    case OP.workerCordon:
      return { pool: command.name, worker: command.worker, cordoned: command.cordoned }
    case OP.shardSizeSet:
      return { pool: command.name, tenant: command.tenant, size: command.size }
    case OP.shardAssign:
      return shardBody(command.tenant, fields as ShardFields)
    case OP.shardFree:
      return { freed: (fields as FreedFields)[0] }
  }
}

/** Omits vacant places, so that `workers` holds only real worker IDs. The `vacant` flag reports them. */
export const shardBody = (tenant: string, [workers, version, flags]: ShardFields): object => ({
  tenant,
  workers: workers.filter((id) => id !== ''),
  version,
  flags,
})

/** A pool spec as JSON, in a fixed field order. */
export function policyBody(spec: PoolSpec): object {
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
export const sizesBody = ({ sizes = new Map() }: PoolMap): object[] =>
  [...sizes].filter(([, { size }]) => size > 0).map(([tenant, { size }]) => ({ tenant, size }))

const peakBody = ({ value, untilMs }: Peak): Peak => ({ value, untilMs })

/** The complete map. Members in the same state return the same JSON text, from which the ETag is computed. */
export function mapBody(map: PoolMap, clusterId: string): object {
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

const STATE_NAMES = new Map<WorkerState, string>(
  Object.entries(WORKER).map(([name, state]) => [state as WorkerState, name]),
)
export const stateName = (state: WorkerState): string => STATE_NAMES.get(state)!

/** Warnings about a pool's health, returned with its description. */
import { type PoolView, type PoolWorker, WORKER, zonesOf } from '@leasehold/protocol'
import { common, meanHand } from './overlap.js'

/** A zone is reported if its workers have more than this multiple of the fair share of tenants. */
const CROWDED = 1.5
/** Short shards are not reported if they affect a smaller fraction of tenants than this. */
const RARE = 1e-6

export interface PoolWarning {
  /**
   * - `short`: some tenants have fewer workers than the shard size.
   * - `crowded`: the workers of one zone have far more tenants than the others.
   * - `vacant`: some places of an isolated pool have no worker.
   * - `frozen`: so many workers are down that none is replaced.
   */
  readonly kind: 'short' | 'crowded' | 'vacant' | 'frozen'
  readonly detail: string
}

export function warningsOf(view: PoolView, workers: readonly PoolWorker[]): readonly PoolWarning[] {
  const there = workers.filter(({ state }) => state !== WORKER.forgotten)
  const away = workers.length - there.length
  const { frozen, down, spec } = view
  const warnings =
    spec.class === 'isolated' ? vacant(view, away) : [...short(view, there.length, away), ...crowded(view, there)]
  if (!frozen) return warnings
  const detail = `${down} of ${there.length} workers are down: none is replaced until some recover or leave`
  return [...warnings, { kind: 'frozen', detail }]
}

function vacant({ spec, tenants }: PoolView, away: number): PoolWarning[] {
  if (away === 0 || tenants === 0) return []
  const places = away === 1 ? 'one place has' : `${away} places have`
  const detail = `${places} no worker: the affected shards have fewer than ${spec.shardSize} until new workers join`
  return [{ kind: 'vacant', detail }]
}

function short({ spec }: PoolView, there: number, away: number): PoolWarning[] {
  const { shardSize, replacementsMax } = spec
  if (there < shardSize) {
    return [{ kind: 'short', detail: `a tenant should have ${shardSize} workers, and there are ${there}` }]
  }
  const hand = Math.min(shardSize + replacementsMax, there + away)
  const share = common(there + away, away, hand).reduce((sum, one, i) => (i > hand - shardSize ? sum + one : sum), 0)
  if (share < RARE) return []
  const detail = `${away} workers were forgotten within the hour: one tenant in ${Math.round(1 / share)} has fewer than ${shardSize}`
  return [{ kind: 'short', detail }]
}

function crowded({ spec }: PoolView, there: readonly PoolWorker[]): PoolWarning[] {
  const zones = zonesOf(there)
  const means = meanHand(
    zones.map(({ cards }) => cards.length),
    spec.shardSize,
  )
  const fair = Math.min(spec.shardSize, there.length) / there.length
  return zones.flatMap(({ name, cards }, at) => {
    const times = means[at]! / cards.length / fair
    if (times <= CROWDED) return []
    const detail = `a worker of zone ${name}, which has ${cards.length} of ${there.length}, has ${times.toFixed(1)} times its fair share of tenants`
    return [{ kind: 'crowded', detail }]
  })
}

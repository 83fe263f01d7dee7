/** Response types of the pool routes, and their text formatting. */
import type { PoolSpec } from '@leasehold/protocol'
import { formatDuration, keyText } from '../../io/output.js'

export function poolPath(name: string, ...more: readonly string[]): string {
  return `/v1/pools/${[name, ...more].map(encodeURIComponent).join('/')}`
}

/** The optional fields are absent from the response to a change. */
export interface PoolBody extends PoolSpec {
  readonly name: string
  readonly version: number
  readonly workers?: Readonly<Record<'up' | 'down' | 'waiting' | 'forgotten', number>>
  readonly tenants?: number | null
  readonly warnings?: readonly { readonly detail: string }[]
}

export interface WorkerBody {
  readonly id: string
  readonly zone: string
  readonly weight: number
  readonly state: 'waiting' | 'up' | 'down' | 'forgotten'
  readonly token: number
  readonly principal: string
  readonly remainingMs: number
}

export interface ShardBody {
  readonly tenant: string
  readonly workers: readonly string[]
  readonly version: number
  readonly flags: readonly string[]
  readonly down?: readonly string[]
}

export function describePool(pool: PoolBody): [string, string][] {
  const { workers, tenants, lookbackMs } = pool
  const entries: [string, string][] = [
    ['name', pool.name],
    ['version', String(pool.version)],
    ['shards', shardsText(pool)],
  ]
  if (workers !== undefined) entries.push(['workers', workersText(workers)])
  entries.push(['room', `${pool.workersMax} workers`])
  if (typeof tenants === 'number') entries.push(['tenants', String(tenants)])
  entries.push(['settle', formatDuration(pool.settleMs)], ['forget', formatDuration(pool.forgetMs)])
  entries.push(['replaced', `at most ${pool.replacementsMax} per shard per hour`])
  if (lookbackMs > 0) entries.push(['lookback', formatDuration(lookbackMs)])
  for (const { detail } of pool.warnings ?? []) entries.push(['warning', detail])
  return entries
}

/** A line for stderr if one tenant can reach more than half of the pool. An empty pool is judged by its workersMax. */
export function containmentWarning(pool: PoolBody): string | null {
  const { up = 0, down = 0, waiting = 0 } = pool.workers ?? {}
  const size = up + down + waiting || pool.workersMax
  // Isolated shards are fixed places, so replacementsMax does not widen them.
  const stateless = pool.class === 'stateless'
  const reach = pool.shardSize + (stateless ? pool.replacementsMax : 0)
  if (2 * reach <= size) return null
  const flags = stateless ? '--shard-size or --replacements' : '--shard-size'
  return `leasehold: warning: one tenant can crash ${Math.min(reach, size)} of the ${size} workers of ${pool.name}; lower ${flags}, or run at least ${2 * reach} workers\n`
}

/** For example `4 workers each`, followed by the overlap limit of an isolated pool. */
export function shardsText({ shardSize, class: kind, overlapMax }: PoolSpec): string {
  const each = `${shardSize} workers each`
  return kind === 'isolated' ? `${each}, at most ${overlapMax} shared` : each
}

/** For example `12 up, 1 down`. States with no workers are omitted. */
export function workersText(counts: NonNullable<PoolBody['workers']>): string {
  const nonzero = Object.entries(counts).filter(([, count]) => count > 0)
  return nonzero.map(([state, count]) => `${count} ${state}`).join(', ') || 'none'
}

export function describeShard({ tenant, workers, version, flags, down = [] }: ShardBody): [string, string][] {
  const entries: [string, string][] = [
    ['tenant', keyText(tenant)],
    ['workers', workers.join(' ') || 'none'],
    ['version', String(version)],
  ]
  if (down.length > 0) entries.push(['down', down.join(' ')])
  if (flags.length > 0) entries.push(['flags', flags.map((flag) => FLAGS[flag] ?? flag).join('; ')])
  return entries
}

const FLAGS: Readonly<Record<string, string>> = {
  short: 'short: fewer workers than the shard size',
  uneven: 'uneven: a zone had too few workers',
  vacant: 'vacant: a slot currently has no worker',
}

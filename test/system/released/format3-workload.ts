/** Writes and reads back, over HTTP, what format 3 added: pools, per-key usage and plans, API keys and roles. */
import { createHash } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { ADMIN_KEY, type Body, DAY_MS, request, withoutTimeLeft } from './workload.js'

/** The API key of the principal `billing`, whose role covers only leases under `billing/`. */
export const BILLING_KEY = 'billing-key-of-the-test-data-0123456789abcdef'

export interface Format3State {
  /** Pools, workers, some tenants' shards, key plans, API keys and roles, by the path that returns them. */
  readonly replicated: Readonly<Record<string, Body>>
  /** Tokens left per key. They are not in the log, and so not in a backup. */
  readonly remaining: Readonly<Record<string, unknown>>
}

const CUSTOMERS = '/v1/quotas/customers'
const KEYS = ['acme', 'globex', 'bücher']
const TENANTS = Array.from({ length: 12 }, (_, at) => `tenant-${at}`)
const hashOf = (key: string): string => createHash('sha256').update(key).digest('hex')

export async function enableAccess(url: string): Promise<void> {
  await request(url, 'POST', '/v1/access/init', { hash: hashOf(ADMIN_KEY) })
  await request(url, 'PUT', '/v1/access/roles/billing', { rules: [{ prefix: 'billing/', verbs: ['lease:hold'] }] })
  await request(url, 'POST', '/v1/access/keys', { principal: 'billing', roles: ['billing'], hash: hashOf(BILLING_KEY) })
  const revoked = await request(url, 'POST', '/v1/access/keys', { principal: 'former' })
  await request(url, 'DELETE', `/v1/access/keys/${revoked.id}`)
}

/** Creates and uses a per-key quota that refills too slowly to gain a token during a test. */
export async function useKeys(url: string): Promise<void> {
  const slow = (burst: number) => ({ bandwidths: [{ tokens: 1, perMs: 31 * DAY_MS, burst }] })
  await request(url, 'PUT', CUSTOMERS, { ...slow(100), perKey: true, plans: { pro: slow(1_000) } })
  await request(url, 'PUT', `${CUSTOMERS}/keys/acme`, { plan: 'pro' })
  for (const [at, key] of KEYS.entries()) await request(url, 'POST', `${CUSTOMERS}/take`, { key, cost: 10 * (at + 1) })
  await request(url, 'POST', `${CUSTOMERS}/settle`, { key: 'globex', reserved: 20, actual: 55 })
}

/** Creates a pool of each class, in which one worker leaves and three others expire in turn and are replaced. */
export async function runPools(url: string): Promise<void> {
  const spec = { shardSize: 3, settleMs: 0, forgetMs: 1_000, lookbackMs: DAY_MS }
  for (const [name, kind] of [
    ['ingest', 'stateless'],
    ['state', 'isolated'],
  ]) {
    const pool = `/v1/pools/${name}`
    const join = (at: number, ttlMs = DAY_MS) =>
      request(url, 'PUT', `${pool}/workers/w${at}`, { zone: `zone-${at % 3}`, weight: 1 + (at % 2), ttlMs })
    await request(url, 'PUT', pool, { ...spec, class: kind })
    for (let at = 0; at < 18; at++) await join(at)
    if (kind === 'isolated') for (const tenant of TENANTS) await request(url, 'PUT', `${pool}/shards/${tenant}`)
    await request(url, 'DELETE', `${pool}/workers/w4`)
    for (const at of [18, 19, 20]) {
      await join(at, 500)
      await sleep(2_500)
    }
    await join(21)
  }
}

export async function format3StateAt(url: string): Promise<Format3State> {
  const paths = ['ingest', 'state'].flatMap((name) =>
    ['', '/workers', ...TENANTS.map((tenant) => `/shards/${tenant}`)].map((rest) => `/v1/pools/${name}${rest}`),
  )
  const replicated: Record<string, Body> = {}
  for (const path of [...paths, '/v1/access/keys', '/v1/access/roles'])
    replicated[path] = withoutTimeLeft(await request(url, 'GET', path))
  const remaining: Record<string, unknown> = {}
  for (const key of KEYS) {
    const path = `${CUSTOMERS}/keys/${encodeURIComponent(key)}`
    const bucket = await request(url, 'GET', path)
    replicated[path] = { plan: bucket.plan, limit: bucket.limit }
    remaining[key] = bucket.remaining
  }
  return { replicated, remaining }
}

/** Unpacks the data that a release wrote, and compares a server's state with what that release served. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { gunzipSync } from 'node:zlib'
import type { Test } from 'tap'
import { inProcess } from '../support/process.js'
import { BILLING_KEY, type Format3State, format3StateAt } from './format3-workload.js'
import { type Format4State, format4StateAt } from './format4-workload.js'
import { ADMIN_KEY, request, type State, stateAt } from './workload.js'

export type Format4Data = State & Format3State & Format4State

/** The tokens of each key where per-key usage is not kept: in a backup, and in etcd. */
export const UNUSED_KEYS = { acme: 1_000, globex: 100, bücher: 100 }

/** The data that one release wrote, and the state that it served at the time. */
export class ReleasedData<S extends State = State> {
  readonly backup: string
  readonly seen: { readonly [which in 'stopped' | 'killed' | 'members']: S } & { readonly etcd?: S }
  readonly #folder: string

  constructor(format: 2 | 3 | 4) {
    this.#folder = fileURLToPath(new URL(`../../released/format${format}/`, import.meta.url))
    this.backup = join(this.#folder, 'backup')
    this.seen = JSON.parse(gunzipSync(readFileSync(join(this.#folder, 'seen.json.gz'))).toString())
  }

  /** Extracts a data directory, and returns its path. */
  unpack(name: string, into: string): string {
    execFileSync('tar', ['-xzf', join(this.#folder, `${name}.tar.gz`), '-C', into])
    return join(into, name)
  }
}

/** Checks that leases, quotas and events are unchanged. A restart may append events. */
export async function assertSameState(t: Test, url: string, expected: State): Promise<void> {
  const actual = await stateAt(url)
  t.same(actual.leases, expected.leases, `${expected.leases.length} leases`)
  t.same(actual.quotas, expected.quotas, `${expected.quotas.length} quotas with their balances`)
  t.same(actual.events.slice(0, expected.events.length), expected.events, `${expected.events.length} events`)
}

/** `actual` without the fields that the release did not return. Later versions may add fields, but no elements. */
export function withoutNewFields(actual: unknown, released: unknown): unknown {
  if (typeof actual !== 'object' || actual === null || typeof released !== 'object' || released === null) return actual
  const known = released as Record<string, unknown>
  if (Array.isArray(actual)) return actual.map((element, i) => withoutNewFields(element, known[i]))
  const kept = Object.entries(actual).filter(([field]) => field in known)
  return Object.fromEntries(kept.map(([field, value]) => [field, withoutNewFields(value, known[field])]))
}

/** Pools, shards, key plans, per-key usage, API keys and roles are unchanged, and the roles are enforced. */
export async function assertSameFormat3State(t: Test, url: string, expected: Format3State): Promise<void> {
  const actual = await format3StateAt(url)
  t.same(withoutNewFields(actual.replicated, expected.replicated), expected.replicated, 'pools, plans, keys and roles')
  t.same(actual.remaining, expected.remaining, 'per-key usage')
  const acquire = (name: string, env = {}) => inProcess(['lease', 'acquire', name, '--url', url], env)
  t.match(await acquire('billing/a'), { code: 1, err: /UNAUTHENTICATED/ })
  t.match(await acquire('billing/a', { LEASEHOLD_CREDENTIAL: BILLING_KEY }), { code: 0 })
  t.match(await acquire('other/a', { LEASEHOLD_CREDENTIAL: BILLING_KEY }), { code: 1, err: /FORBIDDEN/ })
}

/** Everything that 0.3.0 served is unchanged. */
export async function assertSameFormat4State(t: Test, url: string, expected: Format4Data): Promise<void> {
  await assertSameState(t, url, expected)
  const { controls } = await format4StateAt(url)
  t.strictSame(withoutNewFields(controls, expected.controls), expected.controls, 'slots, pauses, blocks and routing')
  await assertSameFormat3State(t, url, expected)
}

/** Checks that old fencing tokens still renew, retries are deduplicated, new tokens are higher, and pools work. */
export async function assertUsable(t: Test, url: string, { leases }: State): Promise<void> {
  const tokenOf = (name: string) => leases.find((lease) => lease.name === name)!.token as number
  const renewed = await request(url, 'POST', '/v1/leases/renewed/renew', { token: tokenOf('renewed') })
  t.equal(renewed.remainingMs, 86_400_000)
  const once = { holder: 'host-1', ttlMs: 86_400_000 }
  t.match(await request(url, 'PUT', '/v1/leases/once', once, 'once-only'), { token: tokenOf('once'), replayed: true })
  const { token } = await request(url, 'PUT', '/v1/leases/new', { holder: 'host-9' })
  t.ok((token as number) > Math.max(...leases.map((lease) => lease.token as number)), 'fencing tokens keep increasing')
  await assertPoolsWork(t, url)
  const verified = await inProcess(['history', '--verify', '--url', url], { LEASEHOLD_CREDENTIAL: ADMIN_KEY })
  t.equal(verified.code, 0, verified.err)
}

/** Enables authentication, and checks that renewing an existing lease then requires an API key. */
export async function assertAuthCanBeEnabled(t: Test, url: string, { leases }: State): Promise<void> {
  const { out: key } = await inProcess(['access', 'init', '--url', url])
  const renew = ['lease', 'renew', 'renewed', '--token', String(leases.find(({ name }) => name === 'renewed')!.token)]
  t.match(await inProcess(renew, { LEASEHOLD_URL: url }), { code: 1, err: /UNAUTHENTICATED/ })
  for (const line of [renew, ['history', '--verify']])
    t.match(await inProcess(line, { LEASEHOLD_URL: url, LEASEHOLD_CREDENTIAL: key }), { code: 0 })
}

/** Checks that the cluster upgrades to the format that pools need, once every member supports it. */
async function assertPoolsWork(t: Test, url: string): Promise<void> {
  const shared = { url: `${url}/v1/pools/workers`, body: JSON.stringify({ shardSize: 2 }) }
  const set = () =>
    fetch(shared.url, {
      method: 'PUT',
      headers: { 'content-type': 'application/json', authorization: `Bearer ${ADMIN_KEY}` },
      body: shared.body,
    })
  let response = await set()
  for (let turn = 0; response.status === 503 && turn < 100; turn++) {
    t.match(await response.json(), { code: 'UPGRADE_PENDING' })
    await new Promise((resolve) => setTimeout(resolve, 100))
    response = await set()
  }
  t.match([response.status, await response.json()], [200, { name: 'workers', shardSize: 2 }])
}

/** Unpacks the data that a release wrote, and compares a server's state with what that release served. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import type { Test } from 'tap'
import { inProcess, leasehold, scratch, serving } from '../support/process.js'
import { waitFor } from '../support/until.js'
import { clockAt } from './clock.js'
import { BILLING_KEY, type Format3State, format3StateAt } from './format3-workload.js'
import { type Format4State, format4StateAt } from './format4-workload.js'
import { type Format5State, format5StateAt, grantOnce, monthlyUsage, take, takeOnce } from './format5-workload.js'
import { type Release, releasedFile, releasedText } from './releases.js'
import { ADMIN_KEY, request, type State, stateAt } from './workload.js'

export type Format4Data = State & Format3State & Format4State
export type Format5Data = Format4Data & Format5State

/** The tokens of each key where per-key usage is not kept: in a backup, and in etcd. */
export const UNUSED_KEYS = { acme: 1_000, globex: 100, bücher: 100 }

/** What `useAllowances` leaves in the current months. That of `bücher` began on November 15. */
export const DECEMBER_USAGE = {
  acme: { used: 1_200, granted: 0 },
  bücher: { used: 35, granted: 0 },
  globex: { used: 140, granted: 50 },
  initech: { used: 1, granted: 0 },
}

const PATIENT = ['--timeout', '2m']
const DOWNTIME_MS = 600_000

/** The data that one release wrote, and the state that it served at the time. */
export class ReleasedData<S extends State = State> {
  readonly backup: string
  readonly seen: { readonly [which in 'stopped' | 'killed' | 'members']: S } & { readonly etcd?: S }
  readonly format: Release['format']

  constructor(format: Release['format']) {
    this.format = format
    this.backup = releasedFile(format, 'backup')
    this.seen = JSON.parse(releasedText(format, 'seen.json'))
  }

  /** The environment of servers that start this long after the data was written. From format 4, the date matters. */
  clock(t: Test, laterMs = DOWNTIME_MS): Record<string, string> {
    return clockAt(Date.parse(String(this.seen.stopped.events.at(-1)!.at)) + laterMs, scratch(t))
  }

  /** Restores the backup and serves it. Returns the state that the new cluster should have. */
  async restore(t: Test): Promise<{ readonly url: string; readonly expected: S }> {
    const [data, clock] = [join(scratch(t), 'data'), this.clock(t)]
    const restored = await leasehold(['restore', this.backup, '--data', data], clock)
    t.equal(restored.code, 0, restored.err)
    const { url } = await serving(t, data, [], clock)
    const { clusterId } = await request(url, 'GET', '/v1/cluster')
    const events = this.seen.stopped.events.map((event) => ({ ...event, cursor: `${clusterId}.${event.seq}` }))
    return { url, expected: { ...this.seen.stopped, events, remaining: UNUSED_KEYS } }
  }

  /** Extracts a data directory, and returns its path. */
  unpack(name: string, into: string): string {
    execFileSync('tar', ['-xzf', releasedFile(this.format, `${name}.tar.gz`), '-C', into])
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
  const acquire = (name: string, env = {}) => inProcess(['lease', 'acquire', name, '--url', url, ...PATIENT], env)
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

/** Everything that 0.4.0 served is unchanged, retries are not counted again, and the allowances are enforced. */
export async function assertSameFormat5State(t: Test, url: string, expected: Format5Data): Promise<void> {
  await assertSameFormat4State(t, url, expected)
  const { records, clusterEvents } = await format5StateAt(url)
  t.same(withoutNewFields(records, expected.records), expected.records, 'windows, anchors, plans and crashed workers')
  t.match(clusterEvents.slice(0, expected.clusterEvents.length), expected.clusterEvents, 'elections and members')
  t.match(await takeOnce(url), { taken: 1_200 })
  t.match(await grantOnce(url), { replayed: true })
  t.same(await monthlyUsage(url, 'current'), DECEMBER_USAGE)
  t.same(await monthlyUsage(url, 'previous'), { acme: { used: 650, granted: 0 } })
  await t.rejects(take(url, 'globex', 11), /QUOTA_EXCEEDED/)
  t.match(await take(url, 'globex', 10), { remaining: 0 })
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
  const verified = await inProcess(['history', '--verify', '--url', url, ...PATIENT], {
    LEASEHOLD_CREDENTIAL: ADMIN_KEY,
  })
  t.equal(verified.code, 0, verified.err)
}

/** Enables authentication, and checks that renewing an existing lease then requires an API key. */
export async function assertAuthCanBeEnabled(t: Test, url: string, { leases }: State): Promise<void> {
  const { out: key } = await inProcess(['access', 'init', '--url', url, ...PATIENT])
  const renew = ['lease', 'renew', 'renewed', '--token', String(leases.find(({ name }) => name === 'renewed')!.token)]
  t.match(await inProcess([...renew, ...PATIENT], { LEASEHOLD_URL: url }), { code: 1, err: /UNAUTHENTICATED/ })
  for (const line of [renew, ['history', '--verify']])
    t.match(await inProcess([...line, ...PATIENT], { LEASEHOLD_URL: url, LEASEHOLD_CREDENTIAL: key }), { code: 0 })
}

/** Checks that the cluster upgrades to the format that pools need, once every member supports it. */
async function assertPoolsWork(t: Test, url: string): Promise<void> {
  const unlessPending = (error: Error) => (error.message.includes('UPGRADE_PENDING') ? null : Promise.reject(error))
  const set = () => request(url, 'PUT', '/v1/pools/workers', { shardSize: 2 }).catch(unlessPending)
  t.match(await waitFor('the format has risen', set), { name: 'workers', shardSize: 2 })
}

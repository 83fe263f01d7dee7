/**
 * Writes and reads back what format 6 added: usage with its plans, estimates and resets, usage that outlasts its quota or
 * is taken back, the details of events, sequences, kept idempotency records, and leases that outlast their release.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Client } from '@leasehold/client'
import type { EtcdNode } from '../../support/system/etcd-cluster.js'
import { HANG_MS } from '../../support/until.js'
import type { Library } from './clients.js'
import { ADMIN_KEY, type Body, DAY_MS, request } from './workload.js'

export interface Format6State {
  /** Usage reports and assignments, by path. */
  readonly reports: Readonly<Record<string, Body>>
}

export const BILLED = '/v1/quotas/billed'
export const PRUNED = '/v1/quotas/pruned'
const MADE_SHARED = '/v1/quotas/made-shared'
const ERASED = '/v1/quotas/erased'

const allowances = (tokens: number) => ['day', 'month'].map((per) => ({ tokens, per }))
export const BILLED_SPEC = {
  perKey: true,
  allowances: allowances(100),
  timeZone: 'Europe/Berlin',
  plans: { pro: { allowances: allowances(1_000) } },
}

/** Returns a function that settles the estimate. Repeating the call with the same cost reserves nothing more. */
export async function reserveOnce(url: string, cost: number): Promise<(actual: number) => Promise<Body>> {
  const take = { key: 'acme', cost, estimate: true }
  const { takenAtMs, estimate } = await request(url, 'POST', `${BILLED}/take`, take, `reserve-${cost}`)
  const reservation = { key: 'acme', reserved: cost, takenAtMs, estimate }
  return (actual) => request(url, 'POST', `${BILLED}/settle`, { ...reservation, actual }, `settle-${cost}`)
}

/** Acquires a lease, and acknowledges the acquires with lower numbers. */
export function acquireInSequence(url: string, number: number): Promise<Body> {
  const headers = { 'leasehold-sequence': `0123456789abcdef:${number}:${number}` }
  return request(url, 'PUT', `/v1/leases/sequence-${number}`, { holder: 'host-7', ttlMs: DAY_MS }, undefined, headers)
}

/** Leaves the estimates of 40 (before a reset) and 7 unsettled. `monthEnded` is that of `useAllowances`. */
export async function useFormat6Changes(url: string, monthEnded?: Promise<void>): Promise<void> {
  await request(url, 'PUT', BILLED, BILLED_SPEC)
  await reserveOnce(url, 3)
  await request(url, 'POST', `${BILLED}/take`, { key: 'acme', cost: 30, plan: 'pro' })
  await monthEnded

  await request(url, 'POST', `${BILLED}/take`, { key: 'acme', cost: 10 })
  await reserveOnce(url, 40)
  await request(url, 'POST', `${BILLED}/keys/acme/reset?only=month`, undefined, 'reset-month')
  await request(url, 'PUT', `${BILLED}/keys/acme`, { plan: 'pro' })
  await (await reserveOnce(url, 200))(250)
  // The cluster counts the replays of a take.
  for (let attempt = 0; attempt < 2; attempt++) await reserveOnce(url, 7)

  for (const quota of [BILLED, PRUNED, MADE_SHARED, ERASED]) {
    await request(url, 'PUT', quota, BILLED_SPEC)
    await request(url, 'PUT', `${quota}/keys/globex`, { plan: 'pro' })
    await request(url, 'POST', `${quota}/take`, { key: 'globex', cost: 300 })
    await request(url, 'PUT', `${quota}/keys/globex/anchor`, { anchor: 10 })
  }
  await request(url, 'DELETE', `${PRUNED}?keepUsage=true`)
  await request(url, 'PUT', MADE_SHARED, {
    perKey: false,
    bandwidths: [{ tokens: 10, perMs: 1_000 }],
    allowances: [],
    plans: {},
  })
  await request(url, 'DELETE', `${ERASED}?keepUsage=false`)

  for (const number of [1, 2]) await acquireInSequence(url, number)
  const { token } = await request(url, 'PUT', '/v1/leases/kept', { holder: 'host-7', ttlMs: DAY_MS })
  await request(url, 'POST', '/v1/leases/kept/release', { token, keepMs: DAY_MS / 2 })
}

/** Returns a client that has acknowledged a burst of calls, and has an open wait whose record the cluster keeps. */
export async function waitWithKeptRecord(url: string, { createClient }: Library): Promise<Client> {
  const client = createClient({ endpoints: [url], credential: ADMIN_KEY, holder: 'host-8', timeout: HANG_MS })
  const burst = (length: number) =>
    Promise.all(Array.from({ length }, (_, at) => client.withLease(`short/${at}`, { ttl: DAY_MS }, () => {})))
  await burst(5)
  await client.acquire('contended', { ttl: DAY_MS })
  client.acquire('contended', { holder: 'host-9', wait: '1h' }).catch(() => 'the client was closed')
  for (let count = 0; count < 80; count++) await burst(1)
  return client
}

/**
 * Freezes etcd under two takes at the leader, which then takes back their usage: a gateway's check that times out, and a
 * take whose shared tokens expire and cannot be drawn again.
 */
export async function takeBackUsage(url: string, gatewayUrl: string, etcd: EtcdNode): Promise<void> {
  const rules = [{ prefix: 'billed', verbs: ['quota:take'] }]
  await request(url, 'PUT', '/v1/access/roles/gateway', { rules, principals: ['gateway'] })
  await request(url, 'PUT', BILLED, BILLED_SPEC)
  await request(url, 'PUT', '/v1/quotas/expiring', { bandwidths: [{ tokens: 10_000, perMs: 1_000 }] })
  const items = [{ quota: 'expiring' }, { quota: 'billed', key: 'initech' }]
  const take = () => request(url, 'POST', '/v1/quotas/take', { items })
  for (let count = 0; count < 20; count++) await take()

  etcd.signal('SIGSTOP')
  const check = `${gatewayUrl}/v1/check/billed?trustedHeader=key&requestIdHeader=id&whenUnavailable=deny`
  const requests = Promise.allSettled([
    fetch(check, { headers: { key: 'initech', id: '0123456789abcdef' } }),
    take(),
    sleep(200).then(() => request(url, 'DELETE', '/v1/quotas/expiring')),
  ])
  await sleep(5_500)
  etcd.signal('SIGCONT')
  await requests
}

export async function format6StateAt(url: string): Promise<Format6State> {
  const reports: Record<string, Body> = {}
  for (const quota of [BILLED, PRUNED, MADE_SHARED])
    for (const path of [`${quota}/keys`, `${quota}/keys?endedSince=2026-11-01T00:00:00Z`, `${quota}/assignments`])
      reports[path] = await request(url, 'GET', path)
  return { reports }
}

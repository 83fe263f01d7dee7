/**
 * Writes and reads back what format 7 added: subscriptions with their billable usage, plans and anchors, the old and new
 * settings in the history, and outcome records (format7-outcomes.ts).
 */
import { type OutcomeState, outcomeStateAt, useOutcomes } from './format7-outcomes.js'
import { type Body, request } from './workload.js'

export interface Format7State extends OutcomeState {
  /** Usage reports, assignments and keys, by path. */
  readonly subscriptions: Readonly<Record<string, Body>>
}

export const PAID = '/v1/quotas/paid'
/** Its name starts with the other's, and it has the same keys. */
const PAID_EU = '/v1/quotas/paid%2Feu'

const monthly = (tokens: number) => ({ allowances: [{ tokens, per: 'month' }] })
const PAID_SPEC = {
  perKey: true,
  ...monthly(100),
  timeZone: 'Europe/Berlin',
  plans: { pro: monthly(1_000), team: monthly(5_000) },
}
const KEYS = ['acme', 'bücher', 'globex', 'hooli', 'initech', 'umbrella', 'plan-only', 'anchor-only', 'unassigned']

export const subscribe = (url: string, key: string, plan: string | null, payment?: string): Promise<Body> =>
  request(url, 'POST', `${PAID}/keys/${key}/subscribe`, { plan }, payment)

export const takePaid = (url: string, key: string, cost: number): Promise<Body> =>
  request(url, 'POST', `${PAID}/take`, { key, cost })

/** Returns what its settle needs. Repeating the call reserves nothing more. */
export async function reserveBeforePaying(url: string): Promise<Body> {
  const take = { key: 'acme', cost: 20, estimate: true }
  const { takenAtMs, estimate } = await request(url, 'POST', `${PAID}/take`, take, 'before-paying')
  return { key: 'acme', reserved: 20, takenAtMs, estimate }
}

/** `monthEnded` is that of `useAllowances`. */
export async function useFormat7Changes(url: string, monthEnded?: Promise<void>): Promise<void> {
  await Promise.all([useSubscriptions(url, monthEnded).then(() => changeSettings(url)), useOutcomes(url, monthEnded)])
}

async function useSubscriptions(url: string, monthEnded?: Promise<void>): Promise<void> {
  const assign = (quota: string, ...changes: Body[]) => request(url, 'POST', `${quota}/assignments`, { changes })
  for (const quota of [PAID, PAID_EU]) await request(url, 'PUT', quota, PAID_SPEC)
  await takePaid(url, 'acme', 30)
  await reserveBeforePaying(url)
  for (const [at, key] of ['acme', 'bücher', 'globex', 'hooli'].entries()) {
    await subscribe(url, key, 'pro', `payment-${at}`)
    await takePaid(url, key, 200 + at)
  }
  await assign(PAID, { key: 'unassigned', plan: 'pro' }, { key: 'unassigned', anchor: 3 })
  await monthEnded

  await takePaid(url, 'acme', 5)
  await subscribe(url, 'bücher', null, 'cancellation')
  await subscribe(url, 'globex', 'team', 'upgrade')
  await takePaid(url, 'globex', 40)
  await request(url, 'POST', `${PAID}/keys/globex/reset?only=month`, undefined, 'reset-globex')
  await request(url, 'POST', `${PAID}/keys/globex/grant`, { tokens: 10, per: 'month' }, 'grant-globex')
  await request(url, 'POST', `${PAID}/take`, { key: 'globex', cost: 7, estimate: true })
  await request(url, 'PUT', `${PAID}/keys/hooli`, { plan: 'team' })
  await takePaid(url, 'hooli', 2_000)
  await subscribe(url, 'initech', 'pro')
  // Its new anchor applies from the end of this month.
  await takePaid(url, 'umbrella', 1)
  await assign(PAID, { key: 'umbrella', anchor: 10 }, { key: 'plan-only', plan: 'team' })
  await assign(PAID, { key: 'anchor-only', anchor: 31 })
  await assign(PAID, { key: 'unassigned', plan: null }, { key: 'unassigned', anchor: null })
  await assign(PAID_EU, { key: 'acme', plan: 'team' }, { key: 'acme', anchor: 2 }, { key: 'globex', anchor: 28 })
}

/** Records settings that are added, changed and removed, and more of them than fit an event. */
async function changeSettings(url: string): Promise<void> {
  const rate = (tokens: number) => ({ bandwidths: [{ tokens, perMs: 60_000 }] })
  const plans = Object.fromEntries(Array.from({ length: 12 }, (_, at) => [`p${at}`, { ...rate(9), ...monthly(9) }]))
  await request(url, 'PUT', '/v1/quotas/tuned', { perKey: true, ...rate(600), plans: { pro: rate(900) } })
  await request(url, 'PUT', '/v1/quotas/tuned', { perKey: true, ...rate(700), plans: {} })
  await request(url, 'PUT', '/v1/quotas/tuned', { perKey: true, ...rate(700), plans })
  for (const shardSize of [2, 3]) await request(url, 'PUT', '/v1/pools/tuned', { shardSize })
}

export async function format7StateAt(url: string): Promise<Format7State> {
  const subscriptions: Record<string, Body> = {}
  for (const path of [`${PAID}/keys`, `${PAID}/keys?window=previous`, `${PAID}/keys?endedSince=2026-11-01T00:00:00Z`])
    subscriptions[path] = await request(url, 'GET', path)
  for (const path of [`${PAID}/assignments`, `${PAID_EU}/assignments`])
    subscriptions[path] = { assignments: (await request(url, 'GET', path)).assignments }
  for (const path of KEYS.map((key) => `${PAID}/keys/${key}`)) {
    const { plan, anchor, limit, remaining, usage } = await request(url, 'GET', path)
    subscriptions[path] = { plan, anchor: anchor ?? null, limit, remaining, usage: usage ?? null }
  }
  return { subscriptions, ...(await outcomeStateAt(url)) }
}

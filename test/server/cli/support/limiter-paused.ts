/** Rate-limited services while the server is frozen and then resumes, as on a paused or swapping machine. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '@leasehold/client'
import { rateLimitMiddleware } from '@leasehold/client/ratelimit'
import { LIMITS } from '@leasehold/protocol'
import type { Test } from 'tap'
import { scratch, serving } from '../../../support/process.js'
import { HANG_MS, waitFor } from '../../../support/until.js'

const PER_S = 20

/**
 * Keeps the server frozen for `pausedMs` after its prefetched tokens have expired. Returns how long the services then
 * took to be limited again, in milliseconds.
 */
export async function limitThroughPause(t: Test, pausedMs: number): Promise<number> {
  const server = await serving(t, scratch(t))
  const client = createClient({ endpoints: [server.url] })
  t.teardown(() => client.close())
  await client.setQuota('api', { bandwidths: [{ tokens: PER_S, perMs: 1_000 }] }, { timeout: HANG_MS })
  const service = (whenUnavailable: 'allow' | 'deny') => {
    const limit = rateLimitMiddleware(client, 'api', { whenUnavailable })
    return () =>
      new Promise<number>((resolve) => {
        const response = { statusCode: 200, setHeader() {}, end: () => resolve(response.statusCode) }
        limit({ headers: {} }, response, () => response.end())
      })
  }
  const [allowing, denying] = [service('allow'), service('deny')]
  /** Sends each service 50 requests a second, and returns their statuses. */
  const load = async (ms: number) => {
    const sent: Promise<[number, number]>[] = []
    for (; sent.length < ms / 20; await sleep(20)) sent.push(Promise.all([denying(), allowing()]))
    const statuses = await Promise.all(sent)
    return { deny: statuses.map(([status]) => status), allow: statuses.map(([, status]) => status) }
  }
  await waitFor('requests pass', async () => (await load(1_000)).deny.includes(200))
  server.child.kill('SIGSTOP')
  await load(LIMITS.quotaGrantMs + 1_000)
  const paused = await load(pausedMs)
  t.same([...new Set(paused.allow)], [200])
  t.same([...new Set(paused.deny)], [503])

  const resumedMs = performance.now()
  server.child.kill('SIGCONT')
  // The other service also passes requests whose decision is merely slow.
  let passed = 0
  await waitFor('both services are limited again', async () => {
    const { allow, deny } = await load(3_000)
    passed += deny.filter((status) => status === 200).length
    return passed > 0 && allow.includes(429) && deny.includes(429)
  })
  const tookMs = performance.now() - resumedMs
  t.ok(passed <= PER_S * (tookMs / 1_000 + 1), `${passed} passed in ${tookMs} ms`)
  return tookMs
}

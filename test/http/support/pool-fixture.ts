/** A cluster of one in memory, over HTTP, and pools in it with workers that have all the time they need. */
import type { Test } from 'tap'
import { memoryReplica, serve } from '../../support/member.js'
import { createApiClient } from './request.js'

/** Workers enter the map at once, and nobody has to check in while a test runs. */
export const POOL = { settleMs: 0 } as const
export const WORKER = { ttlMs: 3_600_000 } as const

export async function poolFixture(t: Test) {
  const served = await serve({ replica: await memoryReplica({ formed: true }) })
  t.teardown(() => served.close())
  const api = await createApiClient(t, served)
  /** `w0`, `w1`, ... in turn in these zones. */
  const createPool = async (name: string, count: number, spec: object = {}, zones: readonly string[] = ['default']) => {
    t.equal((await api('PUT', `/v1/pools/${name}`, { ...POOL, ...spec })).status, 200)
    const workers = Array.from({ length: count }, (_, i) =>
      api('PUT', `/v1/pools/${name}/workers/w${i}`, { ...WORKER, zone: zones[i % zones.length] }),
    )
    for (const { status } of await Promise.all(workers)) t.equal(status, 200)
  }
  return { served, api, createPool }
}

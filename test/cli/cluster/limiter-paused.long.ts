/** Rate-limited services while the server is frozen and then resumes, as on a paused or swapping machine. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '@leasehold/client'
import { rateLimitMiddleware } from '@leasehold/client/ratelimit'
import t from '#tap'
import { scratch, serving } from '../../support/process.js'

const PAUSED_MS = 30_000
const PER_S = 20

t.test(
  'whenUnavailable decides requests while the server is paused, and the limit holds again afterward',
  async (t) => {
    const server = await serving(t, join(scratch(t), 'data'))
    const client = createClient({ endpoints: [server.url] })
    t.teardown(() => client.close())
    await client.setQuota('api', { bandwidths: [{ tokens: PER_S, perMs: 1_000 }] })
    const statuses = { allow: [] as number[], deny: [] as number[] }
    const services = (['allow', 'deny'] as const).map((whenUnavailable) => {
      const limit = rateLimitMiddleware(client, 'api', { whenUnavailable })
      return () => {
        const response = {
          statusCode: 200,
          setHeader() {},
          end: () => statuses[whenUnavailable].push(response.statusCode),
        }
        limit({ headers: {} }, response, () => response.end())
      }
    })
    const load = async (ms: number) => {
      for (const list of Object.values(statuses)) list.length = 0
      const startedMs = performance.now()
      for (; performance.now() - startedMs < ms; await sleep(20)) for (const request of services) request()
      await sleep(500)
      return (performance.now() - startedMs) / 1_000
    }
    await load(1_000)
    server.child.kill('SIGSTOP')
    await load(6_000) // prefetched tokens stay valid for a while
    await load(PAUSED_MS)
    t.same([...new Set(statuses.allow)], [200])
    t.same([...new Set(statuses.deny)], [503])
    server.child.kill('SIGCONT')
    await load(5_000)
    const seconds = await load(5_000)
    const passed = [...statuses.allow, ...statuses.deny].filter((status) => status === 200).length
    t.ok(passed > 0 && passed <= PER_S * (seconds + 1), `${passed} passed in ${seconds} s`)
  },
)

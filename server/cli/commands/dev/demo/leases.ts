/** The demo's leases: a leader election and a semaphore. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease } from '@leasehold/client'
import { between, type DemoContext } from './context.js'

const SCHEDULERS = ['scheduler-a', 'scheduler-b', 'scheduler-c']
const EXPORTERS = ['exporter-1', 'exporter-2', 'exporter-3', 'exporter-4', 'exporter-5']
/** How successive leaders' terms end. There is one more than schedulers, so that they take turns to crash. */
const ENDINGS = ['transfer', 'crash', 'release', 'release'] as const
const TTL_MS = 6_000
/** Shorter TTLs would expire by accident on a busy machine. */
const TTL_MS_MIN = 1_000

export function runLeases(demo: DemoContext): Promise<unknown> {
  const { client, signal, onError } = demo
  const ttl = Math.max(TTL_MS_MIN, demo.scaled(TTL_MS))
  const queued = { ttl, wait: '2m', signal } as const
  let terms = 0
  const schedulers = SCHEDULERS.map((holder, at) =>
    demo.repeat(async () => {
      let workedToken = 0
      const options = { ...queued, holder, meta: `10.0.1.${11 + at}:8080`, onError }
      await client.lead('billing/leader', options, async (lease) => {
        if (lease.token !== workedToken) {
          workedToken = lease.token
          await work(demo, lease, between(6_000, 11_000))
          return 'again'
        }
        const ending = ENDINGS[terms++ % ENDINGS.length]
        const to = SCHEDULERS[(at + 1) % SCHEDULERS.length]!
        // A crashed holder just stops renewing, and campaigns again after its restart.
        if (ending === 'crash') await sleep(ttl + demo.scaled(2_000), undefined, { signal })
        // If the transfer fails, stepping down releases the lease.
        if (ending === 'transfer') await lease.handover({ to, signal }).catch(() => {})
        return 'stop'
      })
      await demo.pause(1_000)
    }),
  )
  const exporters = EXPORTERS.map((holder) =>
    demo.repeat(async () => {
      const lease = await client.acquire('reports/export-slots', { ...queued, holder, slots: 3 })
      await work(demo, lease, between(5_000, 14_000))
      await lease.release({ signal })
      await demo.pause(between(1_000, 4_000))
    }),
  )
  return Promise.all([...schedulers, ...exporters])
}

/** Holds the lease for `ms`. Throws if it is lost, for example to a revocation. */
async function work(demo: DemoContext, lease: Lease, ms: number): Promise<void> {
  const steps = Math.ceil(demo.scaled(ms) / (lease.ttlMs / 3))
  for (let step = 0; step < steps; step++) {
    await demo.pause(ms / steps)
    await lease.renew({ signal: demo.signal })
  }
}

/** The demo's leases: a leader election, a semaphore and short job locks. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease } from '@leasehold/client'
import { between, type DemoContext } from './context.js'

const SCHEDULERS = ['scheduler-a', 'scheduler-b', 'scheduler-c']
const EXPORTERS = ['exporter-1', 'exporter-2', 'exporter-3', 'exporter-4', 'exporter-5']
const JOBS = ['jobs/send-invoices', 'jobs/rebuild-index', 'jobs/expire-sessions']
/** How successive leaders' terms end. */
const ENDINGS = ['transfer', 'crash', 'release'] as const
const TTL_MS = 6_000
/** Shorter TTLs would expire by accident on a busy machine. */
const TTL_MS_MIN = 1_000

export function runLeases(demo: DemoContext): Promise<unknown> {
  const { client, signal } = demo
  const ttl = Math.max(TTL_MS_MIN, demo.scaled(TTL_MS))
  const queued = { ttl, wait: '2m', signal } as const
  let terms = 0
  const schedulers = SCHEDULERS.map((holder, at) =>
    demo.repeat(async () => {
      const lease = await client.acquire('billing/leader', { ...queued, holder, meta: `10.0.1.${11 + at}:8080` })
      const ending = ENDINGS[terms++ % ENDINGS.length]
      await work(demo, lease, between(6_000, 11_000))
      // A crashed holder just stops renewing, and campaigns again after its restart.
      if (ending === 'crash') return sleep(ttl + demo.scaled(2_000), undefined, { signal })
      const to = SCHEDULERS[(at + 1) % SCHEDULERS.length]!
      await lease.handover(ending === 'transfer' ? { to, signal } : { signal }).catch(() => lease.release({ signal }))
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
  const jobs = JOBS.map((name, at) =>
    demo.repeat(async (round) => {
      const lease = await client.acquire(name, { ...queued, holder: `cron-${1 + ((at + round) % 2)}` })
      await work(demo, lease, between(2_000, 6_000))
      await lease.release({ signal })
      await demo.pause(between(1_000, 5_000))
    }),
  )
  return Promise.all([...schedulers, ...exporters, ...jobs])
}

/** Holds the lease for `ms`. Throws if it is lost, for example to a revocation. */
async function work(demo: DemoContext, lease: Lease, ms: number): Promise<void> {
  const steps = Math.ceil(demo.scaled(ms) / (lease.ttlMs / 3))
  for (let step = 0; step < steps; step++) {
    await demo.pause(ms / steps)
    await lease.renew({ signal: demo.signal })
  }
}

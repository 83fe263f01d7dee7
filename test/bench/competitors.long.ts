import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { COMPETITORS } from '#bench/competitors/index.js'
import { closedLoop } from '#bench/load/driver.js'

// Each service starts three processes, and ZooKeeper's are JVMs.
t.setTimeout(600_000)

for (const competitor of COMPETITORS) {
  t.test(
    `${competitor.name} runs the workload and leaves no files behind`,
    { skip: competitor.unavailableReason() ?? false },
    async (t) => {
      const parent = await mkdtemp(join(tmpdir(), 'leasehold-competitors-'))
      t.teardown(() => rm(parent, { recursive: true, force: true }))
      const cluster = await competitor.start(parent, 2)
      try {
        const cycles = await closedLoop({ unit: cluster.cycles('test'), inFlight: 8, seconds: 0.3 })
        t.ok(cycles.units > 0 && cycles.failed === 0, `${cycles.units} cycles, ${cycles.failed} failed`)
        const unit = await cluster.renewals(8)
        if (unit !== null) {
          const renewals = await closedLoop({ unit, inFlight: 8, seconds: 0.3 })
          t.ok(renewals.units > 0 && renewals.failed === 0, `${renewals.units} renewals, ${renewals.failed} failed`)
        }
      } finally {
        await cluster.close()
      }
      t.same(await readdir(parent), [])
    },
  )
}

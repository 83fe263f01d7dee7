/** Scenarios of a job with attempts: how long a caller waits for the runs of others, and the backoff between runs. */
import type { Case } from '../../harness/case.js'
import type { Driver } from '../drivers/driver.js'
import type { Call } from '../drivers/messages.js'
import { observe, untilReleased } from '../observe.js'
import { rivalRuns, startPolling } from './contention.js'
import { LONG, NOT_RUN, RETRIED_JOB, scenarios } from './works.js'

const SKIPPED = { ...NOT_RUN, caller: 'skipped', lease: 'rival' } as const
const STILL_RUNNING = { ...SKIPPED, caller: 'still running' } as const

/** The caller arrives after `atLeast`, and the run succeeds while it waits. */
const arriveLate = (changes: Partial<Call>) =>
  async function run(driver: Driver, test: Case, call: Call) {
    const end = await rivalRuns(test, call, 0)
    const program = await startPolling(driver, test, { ...call, ...changes })
    await end(true)
    return { ...(await observe(test, program)), warnings: program.process.log.split('pile up').length - 1 }
  }

export const retries = [
  ...[0, 1_000].flatMap((waitMs) =>
    scenarios([RETRIED_JOB], `its wait of ${waitMs} ms ends under another's run`, {
      event: 'none',
      async run(driver, test, call) {
        const end = await rivalRuns(test, call)
        test.defer(() => end(true))
        const startMs = performance.now()
        const program = await driver.start({ ...call, wait: `${waitMs}ms` })
        await program.result()
        const hasWaited = performance.now() - startMs >= waitMs
        return { ...(await observe(test, program)), hasWaited }
      },
      expected: { ...STILL_RUNNING, hasWaited: true },
    }),
  ),

  ...scenarios([RETRIED_JOB], 'its wait outlasts a run that has outlasted atLeast', {
    event: 'none',
    run: arriveLate({ wait: LONG }),
    expected: { ...SKIPPED, record: 'succeeded', lease: 'free', warnings: 0 },
  }),
  ...scenarios([RETRIED_JOB], 'it has no wait, and arrives after atLeast', {
    event: 'none',
    run: arriveLate({}),
    expected: { ...SKIPPED, record: 'succeeded', lease: 'free', log: ['callers pile up'], warnings: 1 },
  }),

  ...scenarios([RETRIED_JOB], 'its wait ends in a backoff', {
    event: 'throw',
    async run(driver, test, call) {
      await (await rivalRuns(test, { ...call, retryDelay: LONG }))(false)
      return observe(test, await driver.start({ ...call, wait: '1500ms' }))
    },
    expected: { ...STILL_RUNNING, record: 'RivalError' },
  }),

  ...scenarios([RETRIED_JOB], 'its wait ends in an outage', {
    event: 'proxyReload',
    // Its first request must be answered within the timeout, and its last one must time out.
    soak: true,
    async run(driver, test, call) {
      const end = await rivalRuns(test, call)
      test.defer(() => end(true))
      const program = await startPolling(driver, test, { ...call, wait: '5s', timeout: '5s' })
      test.proxy.hold('requests')
      await program.result()
      test.proxy.reload()
      return observe(test, program)
    },
    expected: { ...STILL_RUNNING, log: ['still waiting'] },
  }),

  ...scenarios([RETRIED_JOB], 'it repeats its own failed attempt despite a wait of 0', {
    event: 'throw',
    async run(driver, test, call) {
      const program = await driver.start({ ...call, wait: '0s', retryDelay: '1ms' })
      program.end(await program.started(), 'throw')
      program.end(await program.started(2))
      return observe(test, program)
    },
    expected: { calls: 2, endings: ['released', 'released'], log: ['attempt failed'] },
  }),

  ...scenarios([RETRIED_JOB], 'its retryDelay lasts until a revocation', {
    event: 'throw',
    async run(driver, test, call) {
      const program = await driver.start({ ...call, atLeast: '100ms', retryDelay: LONG })
      program.end(await program.started(), 'throw')
      await untilReleased(test, program)
      const { remainingMs } = (await test.operator.get(test.name))!
      await test.operator.revoke(test.name)
      return { ...(await observe(test, program)), keptForHours: Math.round(remainingMs / 3_600_000) }
    },
    expected: { caller: 'JOB_FAILED', log: ['attempt failed'], record: 'WorkError', lease: 'free', keptForHours: 1 },
  }),
]

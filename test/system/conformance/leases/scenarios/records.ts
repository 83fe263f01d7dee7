/** Scenarios of what a record keeps: the last runs, a partition's failed rounds, and a window despite a deletion. */
import { observe, RIVAL, request, runsOf } from '../observe.js'
import { LOCK, LONG, PARTITION, RETRIED_JOB, scenarios } from './works.js'

export const records = [
  ...scenarios([RETRIED_JOB], 'each attempt is a run, and a kept grant is none', {
    event: 'throw',
    async run(driver, test, call) {
      const program = await driver.start({ ...call, retryDelay: '1ms' })
      program.end(await program.started(), 'throw')
      const second = await program.started(2)
      const running = (await runsOf(test, program)).at(-1)
      program.end(second)
      return { ...(await observe(test, program)), running, runs: await runsOf(test, program) }
    },
    expected: {
      calls: 2,
      endings: ['released', 'released'],
      log: ['attempt failed'],
      running: { call: 2, hasEnded: false, attempt: 2, result: 'running' },
      runs: [
        { call: 1, hasEnded: true, attempt: 1, result: 'WorkError' },
        { call: 2, hasEnded: true, attempt: 2, result: 'succeeded' },
      ],
    },
  }),

  ...scenarios([LOCK], "a daemon's runs show a crash and a stop", {
    event: 'shutdown',
    only: ['run'],
    async run(driver, test, call) {
      const crashing = await driver.start(call)
      crashing.end(await crashing.started(), 'throw')
      await crashing.result()
      const program = await driver.start(call)
      const started = await program.started()
      await program.terminate()
      program.end(started)
      return { ...(await observe(test, program)), runs: await runsOf(test, program) }
    },
    expected: {
      interruption: 'signaled',
      runs: [
        { call: 0, hasEnded: true, attempt: null, result: 'WorkError' },
        { call: 1, hasEnded: true, attempt: null, result: 'stopped' },
      ],
    },
  }),

  ...scenarios([RETRIED_JOB], 'its record is deleted under a running attempt', {
    event: 'changedSetting',
    moment: 'middle',
    async run(driver, test, call) {
      const options = { holder: RIVAL, atLeast: LONG, attempts: 2, wait: 0 } as const
      const rivalCalls = () => test.operator.runOnce(test.name, options, () => {})
      const program = await driver.start(call)
      const started = await program.started()
      await request(test, 'DELETE', `/v1/jobs/${test.name}`)
      const during = await rivalCalls()
      program.end(started)
      return { ...(await observe(test, program)), during, after: await rivalCalls() }
    },
    expected: { record: 'succeeded', during: { ran: false, running: true }, after: { ran: false, running: undefined } },
  }),

  ...scenarios([PARTITION], 'failedRounds outlasts tenures and workers, until a success', {
    event: 'throw',
    async run(driver, test, call) {
      const first = await driver.start(call)
      for (const round of [1, 2, 3]) first.end(await first.started(round), 'throw')
      const last = await first.started(4)
      await first.terminate()
      first.end(last, 'throw')
      await first.result()
      await first.exit()
      const second = await driver.start(call)
      second.end(await second.started(), 'again')
      second.end(await second.started(2))
      const counts = [first, second].map((program) => program.all('started').map(({ failedRounds }) => failedRounds))
      return { ...(await observe(test, second)), counts }
    },
    expected: {
      calls: 2,
      counts: [
        [0, 1, 2, 3],
        [4, 0],
      ],
    },
  }),
]

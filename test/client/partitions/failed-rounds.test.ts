/** `lease.failedRounds`, in the client and in the record that the next tenure inherits. */
import { testFleet } from './fleet.js'

const QUICK = 0
const STREAM = 310_000
const TOO_SHORT = 290_000

/** How long each round runs before it throws, and the count that each round sees, with one more that succeeds. */
const CASES = {
  'rounds under 5 minutes add up': [
    [TOO_SHORT, TOO_SHORT, TOO_SHORT, QUICK],
    [0, 1, 2, 3, 4],
  ],
  'a stream that is dropped stays at one': [
    [STREAM, STREAM, STREAM, STREAM],
    [0, 1, 1, 1, 1],
  ],
  'a stream starts a new count within a tenure': [
    [QUICK, QUICK, STREAM, QUICK, QUICK],
    [0, 1, 2, 1, 2, 3],
  ],
  "a stream starts a new count in a tenure's first round": [
    [QUICK, QUICK, QUICK, STREAM, QUICK, QUICK],
    [0, 1, 2, 3, 1, 2, 3],
  ],
  "a stream starts a new count in a tenure's second round": [
    [QUICK, QUICK, QUICK, QUICK, STREAM, QUICK, QUICK],
    [0, 1, 2, 3, 4, 1, 2, 3],
  ],
  'a stream starts a new count after the longest backoff': [
    [...Array<number>(9).fill(QUICK), STREAM, QUICK, QUICK],
    [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 1, 2, 3],
  ],
} as const

for (const [title, [roundsMs, expected]] of Object.entries(CASES))
  testFleet(title, async (t, fleet, cluster) => {
    const counts: number[] = []
    const worker = fleet.add({ count: 1, renewFor: '1d' }, async (_partition, lease) => {
      const ms = roundsMs[counts.push(lease.failedRounds) - 1]
      if (ms === undefined) return 'stop' as const
      await fleet.sleep(ms)
      throw new Error('dropped')
    })
    while (worker.outcome === 'running') await cluster.advance(10_000)
    t.strictSame([counts, worker.outcome], [expected, 'resolved'])
  })

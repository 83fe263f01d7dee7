/** The stall meter counts each stall once, and its timeouts count only the time in which the process ran. */
import { StallMeter } from '@leasehold/client/internals'
import { TestTime } from '@leasehold/client/testing'
import t from '#tap'
import { BusyProcess } from '../support/busy-process.js'

function setUp(): { time: TestTime; process: BusyProcess; meter: StallMeter } {
  const time = new TestTime()
  const process = new BusyProcess(time)
  return { time, process, meter: new StallMeter(process) }
}

t.test('a stall that several timers see counts once, and the meter stops after the TTL', async (t) => {
  const { time, process, meter } = setUp()
  const mark = { monotonicMs: process.monotonicMs() }
  meter.watch(4_096)
  meter.timeout(100, 2, () => {})
  for (const ms of [1_000, 500]) await time.until(process.step(ms))
  t.same(meter.since(mark), { totalMs: 950 + 499, longestMs: 950 })
  t.equal(meter.stepMs, 950)
  await time.advance(10_000)
  t.same([meter.stepMs, time.pending], [0, 0])
})

t.test('two stalls stay apart although a late timer reports the first after the meter has ticked', async (t) => {
  const { time, process, meter } = setUp()
  const mark = { monotonicMs: process.monotonicMs() }
  meter.watch(4_096)
  for (let step = 0; step < 3; step++) {
    const dueMs = process.monotonicMs() + 100
    await time.until(process.step(1_000))
    // Other timers take a while.
    await time.until(process.step(5))
    meter.record(dueMs, process.monotonicMs())
  }
  t.strictSame([meter.since(mark).longestMs, meter.stepMs], [999, 999])
})

t.test('a timeout leaves out short stalls, and a limited number of long ones', async (t) => {
  for (const [steps, stepMs, expectedMs] of [
    [0, 0, 200],
    [1, 90, 240],
    [1, 5_000, 5_200],
    [2, 5_000, 10_200],
    [10, 5_000, 20_000],
  ] as const) {
    const { time, process, meter } = setUp()
    const expired = new Promise<number>((resolve) => meter.timeout(200, 2, () => resolve(time.nowMs)))
    void (async () => {
      for (let step = 0; step < steps; step++) await process.step(stepMs)
    })()
    t.equal(await time.until(expired), expectedMs, `${steps} stalls of ${stepMs} ms`)
  }
})

import { CoalescedTimers } from '#server/member/coalesced-timers.js'
import t from '#tap'
import { VirtualClock } from '../../support/virtual-clock.js'

function setUp() {
  const clock = new VirtualClock({ monotonicMs: 0 })
  let wakes = 0
  const after = (delayMs: number, task: () => void) =>
    clock.after(delayMs, () => {
      wakes++
      task()
    })
  const timers = new CoalescedTimers({ nowMs: () => clock.monotonicMs(), after })
  const every = (periodMs: number, lateMs?: number) => {
    const at: number[] = []
    return { at, stop: timers.every(periodMs, () => at.push(clock.monotonicMs()), lateMs) }
  }
  return { clock, timers, every, wakes: () => wakes }
}

t.test('tasks with slack share the wakeups of other tasks', async (t) => {
  const { clock, every, wakes } = setUp()
  const tick = every(30, 0)
  const others = [50, 100, 1_000, 1_000].map((periodMs) => every(periodMs))
  clock.advance(60_000)
  t.equal(tick.at.length, 2_000)
  t.equal(wakes(), 2_000, 'only the ticks cause wakeups')
  t.strictSame(
    others.map(({ at }) => at.length),
    [1_000, 500, 58, 58],
  )
})

t.test('no task runs early, or more than a quarter of its period late', async (t) => {
  const { clock, every } = setUp()
  for (const periodMs of [20, 30, 50, 70, 110, 300, 1_000, 15_000]) {
    const { at, stop } = every(periodMs)
    clock.advance(40 * periodMs)
    const gaps = at.map((ms, i) => ms - (at[i - 1] ?? at[0]! - periodMs))
    t.ok(Math.min(...gaps) >= periodMs - 1, `${periodMs} ms: not early`)
    t.ok(Math.max(...gaps) <= periodMs * 1.25, `${periodMs} ms: not late`)
    stop()
  }
  t.equal(clock.timers, 0, 'no timer remains without tasks')
})

t.test('due tasks run when another timer wakes the process', async (t) => {
  const { clock, timers, every, wakes } = setUp()
  const { at } = every(1_000)
  for (let i = 0; i < 40; i++) {
    clock.advance(250)
    timers.runDue()
  }
  t.strictSame([at.length, wakes()], [10, 0])
})

t.test('after a stall each task runs once, not once per missed period', async (t) => {
  const { clock, every } = setUp()
  const [tick, check] = [every(30, 0), every(100)]
  clock.stall(10_000)
  clock.advance(0)
  t.strictSame([tick.at, check.at], [[10_000], [10_000]])
  clock.advance(29)
  t.equal(tick.at.length, 1)
})

t.test('a task that throws, cancels itself or adds another does not affect the others', async (t) => {
  const { clock, timers, every } = setUp()
  let begun = 0
  const stop = timers.every(100, () => {
    stop()
    timers.every(100, () => begun++)
    throw new Error('once')
  })
  const { at } = every(100)
  t.throws(() => clock.advance(130), /once/)
  clock.advance(1_000)
  t.ok(begun >= 8 && at.length >= 8, `${begun} and ${at.length}`)
})

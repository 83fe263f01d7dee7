import { type DelayHistogram, EventLoopStallMonitor } from '#server/member/event-loop-stall.js'
import t from '#tap'
import { VirtualClock } from '../../support/virtual-clock.js'

const NS_PER_MS = 1e6

/** A delay histogram whose readings the test sets. */
class FakeHistogram implements DelayHistogram {
  readonly resolutionMs: number
  on = false
  max = 0

  constructor(resolutionMs: number) {
    this.resolutionMs = resolutionMs
  }
  stalled(ms: number): void {
    this.max = (this.resolutionMs + ms) * NS_PER_MS
  }
  enable(): void {
    this.on = true
    this.max = 0
  }
  disable(): void {
    this.on = false
  }
  reset(): void {
    this.max = 0
  }
}

function setUp() {
  const clock = new VirtualClock()
  const monitors: FakeHistogram[] = []
  const loop = { load: 0 }
  const watch = new EventLoopStallMonitor({
    clock,
    monitor: (resolutionMs) => {
      const monitor = new FakeHistogram(resolutionMs)
      monitors.push(monitor)
      return monitor
    },
    load: () => loop.load,
  })
  const on = () => monitors.filter((monitor) => monitor.on)
  return { clock, loop, watch, on }
}

t.test('the resolution is fine while the process is busy and coarse while it is idle', async (t) => {
  const { clock, loop, watch, on } = setUp()
  const resolutions = () => on().map(({ resolutionMs }) => resolutionMs)
  t.strictSame(resolutions(), [10], 'startup counts as busy')
  clock.advance(1_000)
  t.strictSame(resolutions(), [100])
  loop.load = 0.5
  clock.advance(1_000)
  t.strictSame(resolutions(), [10])
  watch.close()
  t.strictSame([on().length, clock.timers], [0, 0])
})

t.test('the longest stall is reported once, even across a change of resolution', async (t) => {
  const { clock, loop, watch, on } = setUp()
  on()[0]!.stalled(80)
  clock.advance(1_000)
  on()[0]!.stalled(30)
  loop.load = 0.5
  clock.advance(1_000)
  on()[0]!.stalled(20)
  t.equal(watch.take(), 0.08)
  t.equal(watch.take(), 0)
  on()[0]!.stalled(20)
  t.equal(watch.take(), 0.02)
})

import { LIMITS } from '@leasehold/protocol'
import { silent, type Telemetry } from '@leasehold/server/ports'
import { ClockRateMonitor } from '#server/replica/time/clock-rate-monitor.js'
import t from '#tap'

/** Samples cluster time once a second. It advances at `rate`, and each sample is up to 280 ms stale. */
class Watcher {
  readonly gauges: number[] = []
  readonly warnings: unknown[] = []
  readonly monitor: ClockRateMonitor
  nowMs = 5_000
  clusterMs = 1e6
  #samples = 0

  constructor() {
    const telemetry: Telemetry = {
      ...silent,
      gauge: (_, value) => void this.gauges.push(value!),
      log: (_, event, fields) => void this.warnings.push([event, fields]),
    }
    this.monitor = new ClockRateMonitor(telemetry)
  }

  watch(forMs: number, rate: number): void {
    for (let ms = 0; ms < forMs; ms += 1_000) {
      this.nowMs += 1_000
      this.clusterMs += 1_000 * rate
      this.monitor.sample(this.nowMs, Math.floor(this.clusterMs - ((this.#samples++ * 97) % 280)))
    }
  }
}

t.test('a fast leader clock is detected, logged once and added to the drift', async (t) => {
  const watcher = new Watcher()
  watcher.watch(200_000, 1.004)
  t.same(watcher.warnings, [])
  t.equal(watcher.monitor.drift, LIMITS.driftMin)
  watcher.watch(200_000, 1.0833)
  t.match(watcher.warnings, [['cluster time is fast', { pace: Number }]])
  t.ok(Math.abs(watcher.gauges.at(-1)! - 1.0833) < 0.003, `${watcher.gauges.at(-1)}`)
  t.ok(watcher.monitor.drift > 0.0833)
  watcher.watch(200_000, 1)
  t.equal(watcher.monitor.drift, LIMITS.driftMin)
  t.equal(watcher.warnings.length, 1)
})

t.test('cluster time that stops, idles or catches up is not mistaken for a fast clock', async (t) => {
  const watcher = new Watcher()
  watcher.watch(100_000, 1)
  watcher.watch(20_000, 0)
  watcher.watch(100_000, 0.5)
  t.ok(watcher.gauges.at(-1)! < 0.6, 'a starved leader shows in the gauge')
  watcher.monitor.sample(watcher.nowMs, null)
  watcher.clusterMs += 3_600_000
  watcher.watch(200_000, 1)
  watcher.watch(60_000, 40)
  watcher.watch(200_000, 1)
  t.same(watcher.warnings, [])
  t.equal(watcher.monitor.drift, LIMITS.driftMin)
})

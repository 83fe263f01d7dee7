/**
 * Measures the rate of cluster time against this member's clock, from applied entries. Cluster time runs fast if the
 * leader's clock is being slewed, and then leases expire earlier than their holders expect. It runs slow if the leader
 * is starved or paused, or if there is no leader.
 *
 * A sample is stale by up to the time-entry interval plus replication delay. So the least stale sample of each window
 * is kept, and compared with that of two windows earlier.
 */
import { LIMITS } from '@leasehold/protocol'
import type { Telemetry } from '../../ports/index.js'

const WINDOW_MS = 30_000
/** The largest rate difference between two healthy clocks. */
const NORMAL_DRIFT = 0.01
/** No slewed clock runs this much faster. A larger difference means that this member is catching up. */
const SLEW_MAX = 0.1

interface Sample {
  readonly atMs: number
  /** Cluster time minus this member's clock. */
  readonly aheadMs: number
}

export class ClockRateMonitor {
  readonly #telemetry: Telemetry
  /** The best sample of each recent window. The last window is still open. */
  #samples: Sample[] = []
  #windowEndMs = 0
  /** The fraction by which cluster time ran faster than this member's clock; negative if slower. */
  #excessRate = 0
  #warned = false

  constructor(telemetry: Telemetry) {
    this.#telemetry = telemetry
    telemetry.gauge('cluster_pace', 1)
  }

  /** The fraction by which to shorten a duration granted in cluster time when it is measured on this member's clock. */
  get drift(): number {
    return Math.max(LIMITS.driftMin, this.#excessRate + NORMAL_DRIFT)
  }

  /** Records a sample. `clusterMs` is the applied cluster time, or null while no time entries advance it. */
  sample(nowMs: number, clusterMs: number | null): void {
    if (clusterMs === null) {
      this.#samples = []
      return
    }
    const sample = { atMs: nowMs, aheadMs: clusterMs - nowMs }
    const best = this.#samples.at(-1)
    if (best === undefined || nowMs >= this.#windowEndMs) {
      this.#updateRate()
      this.#samples.push(sample)
      this.#windowEndMs = nowMs + WINDOW_MS
    } else if (sample.aheadMs > best.aheadMs) this.#samples[this.#samples.length - 1] = sample
  }

  #updateRate(): void {
    if (this.#samples.length < 3) return
    const first = this.#samples.shift()!
    const last = this.#samples.at(-1)!
    const excess = (last.aheadMs - first.aheadMs) / (last.atMs - first.atMs)
    if (excess > SLEW_MAX) {
      this.#samples = []
      return
    }
    const persistent = excess > NORMAL_DRIFT && this.#excessRate > NORMAL_DRIFT
    this.#excessRate = excess
    this.#telemetry.gauge('cluster_pace', 1 + excess)
    if (persistent && !this.#warned) this.#telemetry.log('warn', 'cluster time is fast', { pace: 1 + excess })
    this.#warned = persistent
  }
}

/**
 * How fast cluster time goes against this member's own clock, as applied entries tell. The leader's clock may run fast because somebody
 * corrects it: then leases end before their holders think so. Or it lags, because the leader is starved or paused, or nobody leads.
 *
 * What is applied is late by a beat and its way. So of each stretch of time the least late look counts, and a stretch is compared with
 * the one before the last.
 */
import { LIMITS } from '@leasehold/protocol'
import type { Telemetry } from '../../ports/index.js'

const STRETCH_MS = 30_000
/** Two good clocks part by no more than this. */
const USUAL = 0.01
/** No clock that somebody corrects is so fast: this member catches up. */
const FASTEST = 0.1

interface Look {
  readonly atMs: number
  /** Cluster time less this member's clock. */
  readonly aheadMs: number
}

export class ClusterPace {
  readonly #telemetry: Telemetry
  /** The best look of each of the last stretches; the last one is still going on. */
  #looks: Look[] = []
  #endsMs = 0
  /** By which share cluster time was faster than this member's clock; below 0: slower. */
  #fast = 0
  #warned = false

  constructor(telemetry: Telemetry) {
    this.#telemetry = telemetry
    telemetry.gauge('cluster_pace', 1)
  }

  /** What is granted by cluster time is kept for as much less by this member's clock. */
  get drift(): number {
    return Math.max(LIMITS.driftMin, this.#fast + USUAL)
  }

  /** Now and then. `clusterMs`: as applied; null while nothing moves it on. */
  look(nowMs: number, clusterMs: number | null): void {
    if (clusterMs === null) {
      this.#looks = []
      return
    }
    const look = { atMs: nowMs, aheadMs: clusterMs - nowMs }
    const best = this.#looks.at(-1)
    if (best === undefined || nowMs >= this.#endsMs) {
      this.#judge()
      this.#looks.push(look)
      this.#endsMs = nowMs + STRETCH_MS
    } else if (look.aheadMs > best.aheadMs) this.#looks[this.#looks.length - 1] = look
  }

  #judge(): void {
    if (this.#looks.length < 3) return
    const first = this.#looks.shift()!
    const last = this.#looks.at(-1)!
    const fast = (last.aheadMs - first.aheadMs) / (last.atMs - first.atMs)
    if (fast > FASTEST) {
      this.#looks = []
      return
    }
    const lasting = fast > USUAL && this.#fast > USUAL
    this.#fast = fast
    this.#telemetry.gauge('cluster_pace', 1 + fast)
    if (lasting && !this.#warned) this.#telemetry.log('warn', 'cluster time is fast', { pace: 1 + fast })
    this.#warned = lasting
  }
}

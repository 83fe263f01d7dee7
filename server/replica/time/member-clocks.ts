/**
 * The date by the members' wall clocks: their median, so that one wrong clock changes nothing.
 *
 * Health reports carry the sender's clock. It is kept as an offset from this member's monotonic clock, so it stays
 * usable while the sender is down, and when this member's wall clock jumps. Until three clocks are known, a date that
 * is known to have passed (the floor) decides which one is plausible.
 */
import { type Configuration, memberOf, type PeerId } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../ports/index.js'

const DAY_MS = 86_400_000

export const DATE_LIMITS = {
  /** The local clock is used if it is this close to the median, because the others are late by the network's delay. */
  localMs: 1_000,
  /** Clocks that differ by no more than this agree. */
  agreeMs: 60_000,
  /** A larger difference from the median, or jump of the date, is logged. The alerts use the same threshold. */
  warnMs: 5_000,
  /** How long the gauge shows a jump. */
  jumpShownMs: 3_600_000,
  /** A peer that has not reported for this long is silent. */
  silentMs: 3_000,
  /** A report that may have been delayed moves its sender's clock back by at most this. */
  delayStepMs: 50,
  /** A member that has just started is not ready for up to this long, while it waits for its peers' clocks. */
  readyWaitMs: 2_000,
  /** A member that knows no other clock uses its own if that is at most this far past the floor. */
  plausibleMs: DAY_MS,
  /** After this long, it also does so without a floor, or within `lonePlausibleMs` of it. */
  loneMs: 60_000,
  lonePlausibleMs: 60 * DAY_MS,
} as const

const L = DATE_LIMITS

interface PeerClock {
  /** Its wall clock minus this member's monotonic clock. */
  readonly offsetMs: number
  /** The time in its last report; infinite if its link has been reopened since. */
  wallMs: number
  readonly receivedMs: number
}

export class MemberClocks {
  readonly #self: string
  readonly #clock: Pick<Clock, 'monotonicMs' | 'wallMs'>
  readonly #telemetry: Telemetry
  readonly #startedMs: number
  /** By member, not by peer: two directories of a member have the same clock. */
  readonly #peers = new Map<string, PeerClock>()
  /** The peers' offsets, in ascending order. */
  #offsets: readonly number[] = []
  /** The offset on which a majority of at least two clocks last agreed. */
  #agreedMs: number | null = null
  /** This process has led as the only voter, so it does not wait for the clock of a member that is joining. */
  #ledAlone = false
  /** The date's offset at the last check. */
  #checkedMs: number | null = null
  #jump = { byMs: 0, atMs: 0 }
  #warned = false

  constructor(self: PeerId, clock: Pick<Clock, 'monotonicMs' | 'wallMs'>, telemetry: Telemetry) {
    this.#self = memberOf(self)
    this.#clock = clock
    this.#telemetry = telemetry
    this.#startedMs = clock.monotonicMs()
  }

  /** The local wall clock, as it is sent to peers. */
  get localMs(): number {
    return Math.max(0, Math.floor(this.#clock.wallMs()))
  }

  /** See `Replica.dateMs`. If it is known without a floor, it is known with any. */
  dateMs(floorMs: number | null): number | null {
    const { localMs } = this
    const count = this.#offsets.length
    if (count === 0) return this.#ledAlone || this.#isPlausible(localMs, floorMs) ? localMs : null
    const nowMs = this.#clock.monotonicMs()
    if (count === 1) {
      const peerMs = Math.floor(nowMs + this.#offsets[0]!)
      if (Math.abs(peerMs - localMs) > L.agreeMs)
        return this.#choose(Math.min(localMs, peerMs), Math.max(localMs, peerMs), nowMs, floorMs)
    }
    const medianMs = nowMs + this.#median(localMs - nowMs)
    return Math.abs(medianMs - localMs) <= L.localMs ? localMs : Math.max(0, Math.floor(medianMs))
  }

  record(from: PeerId, wallMs: number): void {
    const member = memberOf(from)
    if (member === this.#self) return
    const receivedMs = this.#clock.monotonicMs()
    const last = this.#peers.get(member)
    // Reports that waited in a buffer, as during a pause of this process, must not move the date back.
    const leastMs = last !== undefined && wallMs >= last.wallMs ? last.offsetMs - L.delayStepMs : -Infinity
    this.#peers.set(member, { offsetMs: Math.max(wallMs - receivedMs, leastMs), wallMs, receivedMs })
    this.#update()
  }

  onLinkUp(peer: PeerId): void {
    const last = this.#peers.get(memberOf(peer))
    if (last !== undefined) last.wallMs = Infinity
  }

  /** Called when this member becomes the leader, and when it applies a configuration as the leader. */
  onLeading(configuration: Configuration | null): void {
    if (configuration?.voters.length === 1 && memberOf(configuration.voters[0]!) === this.#self) this.#ledAlone = true
  }

  /** Forgets obsolete clocks, and updates gauges and warnings. Called about once a second. */
  check(configuration: Configuration | null): void {
    const nowMs = this.#clock.monotonicMs()
    const members = Object.keys(configuration?.addresses ?? {}).map(memberOf)
    const majorityMs = this.#majority()
    for (const [member, { offsetMs, receivedMs }] of this.#peers) {
      // A wrong clock may have been corrected since. Together with the next wrong one, it would be a majority.
      const isWrong = majorityMs !== null && Math.abs(offsetMs - majorityMs) > L.agreeMs
      if (nowMs - receivedMs >= L.silentMs && (isWrong || !members.includes(member))) this.#peers.delete(member)
    }
    this.#update()
    const dateMs = this.dateMs(null)
    // If two clocks disagree and nothing decides between them, both members report the difference.
    this.#reportOffset(this.localMs - (dateMs ?? (this.#offsets.length > 0 ? nowMs + this.#offsets[0]! : this.localMs)))
    this.#reportJump(dateMs === null ? this.#checkedMs : dateMs - nowMs, nowMs)
  }

  #update(): void {
    this.#offsets = [...this.#peers.values()].map(({ offsetMs }) => offsetMs).sort((a, b) => a - b)
    this.#agreedMs = this.#majority() ?? this.#agreedMs
  }

  /** The lower median of the peers' offsets and the local one. */
  #median(localOffsetMs: number): number {
    const middle = this.#offsets.length >> 1
    return Math.min(
      middle === 0 ? localOffsetMs : Math.max(localOffsetMs, this.#offsets[middle - 1]!),
      this.#offsets[middle]!,
    )
  }

  /** The median offset, if most of at least two clocks agree with it. */
  #majority(): number | null {
    if (this.#offsets.length === 0) return null
    const localOffsetMs = this.localMs - this.#clock.monotonicMs()
    const medianMs = this.#median(localOffsetMs)
    const all = [localOffsetMs, ...this.#offsets]
    return 2 * all.filter((offsetMs) => Math.abs(offsetMs - medianMs) <= L.agreeMs).length > all.length
      ? medianMs
      : null
  }

  /** Decides between two clocks that disagree: the one that has not jumped, or else the earliest that is possible. */
  #choose(earlierMs: number, laterMs: number, nowMs: number, floorMs: number | null): number | null {
    if (this.#agreedMs !== null) {
      const [earlierByMs, laterByMs] = [nowMs + this.#agreedMs - earlierMs, laterMs - nowMs - this.#agreedMs]
      if (Math.min(Math.abs(earlierByMs), Math.abs(laterByMs)) <= L.agreeMs)
        return earlierByMs <= laterByMs ? earlierMs : laterMs
    }
    if (floorMs === null) return null
    // The floor may come from a clock that was slightly ahead.
    return earlierMs >= floorMs - L.agreeMs ? earlierMs : laterMs
  }

  #isPlausible(localMs: number, floorMs: number | null): boolean {
    if (this.#clock.monotonicMs() - this.#startedMs >= L.loneMs)
      return floorMs === null || Math.abs(localMs - floorMs) <= L.lonePlausibleMs
    return floorMs !== null && localMs >= floorMs - L.agreeMs && localMs <= floorMs + L.plausibleMs
  }

  #reportOffset(aheadMs: number): void {
    const differs = Math.abs(aheadMs) > L.warnMs
    if (differs && !this.#warned)
      this.#telemetry.log('warn', 'clock differs from the other members', { aheadSeconds: Math.round(aheadMs / 1_000) })
    this.#warned = differs || (this.#warned && Math.abs(aheadMs) > L.localMs)
    this.#telemetry.gauge('clock_offset_seconds', aheadMs / 1_000)
  }

  #reportJump(offsetMs: number | null, nowMs: number): void {
    const byMs = offsetMs === null || this.#checkedMs === null ? 0 : offsetMs - this.#checkedMs
    this.#checkedMs = offsetMs
    if (Math.abs(byMs) > L.warnMs) {
      this.#jump = { byMs, atMs: nowMs }
      this.#telemetry.log('warn', 'date jumped', { bySeconds: Math.round(byMs / 1_000) })
    }
    this.#telemetry.gauge('date_jump_seconds', nowMs - this.#jump.atMs < L.jumpShownMs ? this.#jump.byMs / 1_000 : 0)
  }
}

/**
 * Watches the size of etcd's database, so that Leasehold stops writing before etcd's quota would stop every other
 * program too. With `--etcd-compact` it also compacts: deleted keys take up space until then.
 */
import { type DatabaseSize, EtcdError } from '../ports/index.js'
import { CompactionMonitor } from './compaction-monitor.js'
import type { EtcdSession } from './session.js'

export interface SpaceOptions {
  /** etcd's `--quota-backend-bytes`. If etcd reports its quota too, the smaller one applies. */
  readonly quotaBytes?: number
  /** Compact etcd's history. That affects every program that uses it. */
  readonly compact?: boolean
}

const mib = (bytes: number): string => `${Math.round(bytes / 1_048_576)} MiB`

export class SpaceMonitor {
  readonly #session: EtcdSession
  readonly #compacts: boolean
  readonly #givenQuotaBytes: number | undefined
  readonly #compaction: CompactionMonitor
  size: DatabaseSize | null = null
  /** `low`: writes that need space are rejected. `full`: nothing is written. */
  level: 'ok' | 'low' | 'full' = 'ok'
  /** Takes from allowances are rejected. */
  usageLow = false
  #busy = false
  #polledMs = Number.NEGATIVE_INFINITY
  /** Bytes that this member has written since the last poll began. */
  #writtenBytes = 0
  #compactedMs = 0
  #compactedRevision = 0
  /** The revision at the last compaction. The next one goes up to it, so that lagging watches survive. */
  #nextRevision = 0
  #failing = false
  #probedMs = 0
  /** The last probe's error, if etcd has raised its space alarm. */
  #alarm: string | null = null

  constructor(session: EtcdSession, { quotaBytes, compact = false }: SpaceOptions) {
    this.#session = session
    this.#givenQuotaBytes = quotaBytes
    this.#compacts = compact
    this.#compaction = new CompactionMonitor(session)
  }

  get quotaBytes(): number {
    const [given, reported] = [this.#givenQuotaBytes, this.size?.quotaBytes]
    if (given !== undefined && reported !== undefined) return Math.min(given, reported)
    return given ?? reported ?? this.#session.limits.quotaBytes
  }

  get problem(): string | null {
    if (this.level === 'ok' || this.size === null) return null
    if (this.#alarm !== null) return this.#alarm
    const effect = this.level === 'low' ? 'writes that need space are rejected' : 'Leasehold has stopped writing'
    return (
      `etcd uses ${mib(this.size.usedBytes)} of its ${mib(this.quotaBytes)} quota, so ${effect}: ` +
      'compact it (--etcd-compact, or its own auto-compaction), or raise its quota and --etcd-quota-bytes'
    )
  }

  onWritten(bytes: number): void {
    this.#writtenBytes += bytes
  }

  tick(nowMs: number, leading: boolean): void {
    const { spacePollMs, lowShare, fullShare } = this.#session.limits
    this.#compaction.tick(nowMs, this.size && this.size.usedBytes / this.quotaBytes)
    // A small quota could be used up between two regular polls.
    const urgent = this.#writtenBytes >= (this.quotaBytes * (fullShare - lowShare)) / 8
    if (this.#busy || (nowMs - this.#polledMs < spacePollMs && !urgent)) return
    this.#busy = true
    this.#polledMs = nowMs
    this.#writtenBytes = 0
    void this.#maintain(nowMs, leading).finally(() => {
      this.#busy = false
    })
  }

  async #maintain(nowMs: number, leading: boolean): Promise<void> {
    try {
      this.#setSize(await this.#session.etcd.size())
      if (this.usageLow) this.#probe(nowMs)
      if (this.#compacts && (leading || this.level === 'full')) await this.#compact(nowMs)
      this.#failing = false
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error
      // Outages are already reported by the transactions that they delay.
      if (error.kind !== 'denied' || this.#failing) return
      this.#failing = true
      this.#session.telemetry.log('warn', 'cannot manage the space in etcd', { reason: error.message })
    }
  }

  #setSize(size: DatabaseSize): void {
    const { limits, telemetry } = this.#session
    const before = this.level
    this.size = size
    const share = size.usedBytes / this.quotaBytes
    this.level = share >= limits.fullShare ? 'full' : share >= limits.lowShare ? 'low' : 'ok'
    this.usageLow = share >= limits.usageShare || this.level !== 'ok'
    telemetry.gauge('etcd_file_bytes', size.fileBytes)
    telemetry.gauge('etcd_used_bytes', size.usedBytes)
    telemetry.gauge('etcd_quota_bytes', this.quotaBytes)
    if (this.level === before) return
    if (before === 'ok') this.#alarm = null
    if (this.level === 'ok') telemetry.log('info', 'etcd has space again')
    else telemetry.log('error', 'etcd nearly full', { reason: this.problem })
  }

  /** etcd may count the pages that a compaction freed as used until its next write, which nobody else might make. */
  #probe(nowMs: number): void {
    const { etcd, keys, limits } = this.#session
    if (nowMs - this.#probedMs < limits.probeMs) return
    this.#probedMs = nowMs
    etcd.transact({ success: [{ kind: 'put', key: keys.probe, value: new Uint8Array() }] }).then(
      () => {
        this.#alarm = null
      },
      (error: EtcdError) => {
        if (error.kind === 'full') this.#alarm = error.message
      },
    )
  }

  async #compact(nowMs: number): Promise<void> {
    const { etcd, limits, revision } = this.#session
    const pressed = this.size!.usedBytes >= (this.quotaBytes * limits.lowShare) / 2
    if (!pressed && nowMs - this.#compactedMs < limits.compactMs) return
    const target = this.#nextRevision
    this.#nextRevision = revision
    this.#compactedMs = nowMs
    if (target - this.#compactedRevision < (this.level === 'ok' && !pressed ? limits.compactRevisionsMin : 1)) return
    await etcd.compact(target)
    this.#compactedRevision = target
  }
}

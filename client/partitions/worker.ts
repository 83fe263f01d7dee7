/**
 * The loop behind `partitions()`: it reads the group, and starts or ends tenures until this worker has its share. Safety
 * rests on the partitions' leases alone, so an outdated view of the group costs only balance.
 */

import { closedError, LeaseholdError, LeaseLostError } from '../errors.js'
import type { AcquireDeps } from '../lease/acquire.js'
import type { Lease } from '../lease/lease.js'
import { DISPOSE_MS } from '../lease/release.js'
import type { Loop } from '../lease/shutdown.js'
import { ErrorReporter } from '../lease/work-errors.js'
import { sleep } from '../time/sleep.js'
import { onAbort } from '../util/abort.js'
import { jitter } from '../util/backoff.js'
import { currentContext } from '../util/context.js'
import { AbandonedCalls } from './abandoned-calls.js'
import { BATCH_MAX, Group, standbyError } from './group.js'
import type { PartitionArgs } from './options.js'
import { pollMs, shareOf } from './shares.js'
import { Tenure, type TenureOwner } from './tenure.js'

/** Once a tenure has worked for this long, the partition's earlier hangs no longer count. */
const RECOVERED_MS = 300_000
/** A stuck worker first tries again after the longer of these. The delay grows until a round ends in time. */
const REJOIN = { ms: 60_000, ttls: 6 }
const SHUTDOWN_POLL_MS = 20

/**
 * | state   | entered when                                            | until `untilMs`, the worker |
 * |---------|---------------------------------------------------------|-----------------------------|
 * | working | a round ends in time, or an abandoned call returns      | keeps its share             |
 * | suspect | a call times out, or only suspended partitions are left | acquires nothing            |
 * | stuck   | it is suspect, and has no partition left that can run   | stays out of the group      |
 */
type Health = { readonly kind: 'working' } | { readonly kind: 'suspect' | 'stuck'; readonly untilMs: number }

const WORKING: Health = { kind: 'working' }

export class PartitionWorker<State> implements Loop, TenureOwner {
  readonly #deps: AcquireDeps
  readonly #args: PartitionArgs<State>
  readonly #group: Group
  /** The tenures that have not finished, oldest first, other than those in `#abandoned`. */
  readonly #tenures = new Set<Tenure<State>>()
  readonly #abandoned = new AbandonedCalls<Tenure<State>>()
  #health = WORKING
  /** How often it has been stuck since a round last ended in time. */
  #timesStuck = 0
  /** The causes of timeouts after which it has tried again at once, over the same period. */
  readonly #retried = new Set<'pause' | 'slow work'>()
  /** Identifies the error of the last poll, so that a lasting condition is reported once. */
  #problem: string | null = null
  readonly #stopping = new AbortController()
  #failure: { readonly error: unknown } | null = null
  readonly #errors: ErrorReporter<[error: unknown, partition: number | null]>
  /** The caller's context, for the listeners of the work's signals. */
  readonly #context = currentContext()

  constructor(deps: AcquireDeps, args: PartitionArgs<State>) {
    this.#deps = deps
    this.#args = args
    this.#group = new Group(deps, args, this.#stopping.signal)
    const warn = (error: unknown, partition: number | null): void => {
      const detail = error instanceof LeaseholdError ? error.message : ((error as Error)?.stack ?? String(error))
      deps.warn(`${partition === null ? 'partitions' : `partition ${partition}`} of ${args.name}: ${detail}`)
    }
    this.#errors = new ErrorReporter(args.onError ?? warn, (thrown) => this.#fail(thrown))
  }

  async run(): Promise<void> {
    const { closing, session } = this.#deps
    const { signal } = this.#stopping
    const onClose = (): void => (signal.aborted ? undefined : this.#fail(closedError('no')))
    const listeners = [onAbort(this.#args.signal, () => this.stop()), onAbort(closing.signal, onClose)]
    if (this.#args.signal?.aborted) this.stop()
    if (closing.signal.aborted) onClose()
    for (let poll = 1; !signal.aborted; poll++) {
      try {
        const wantsMore = await this.#balance()
        this.#problem = null
        if (wantsMore) continue
      } catch (error) {
        if (!signal.aborted) this.#pollFailed(error)
      }
      await sleep(this.#deps, pollMs(this.#group.size, jitter(session.seed, poll, 0)), signal).catch(() => {})
    }
    await Promise.all([this.#group.leave(), this.#waitForTenures()])
    for (const remove of listeners) remove()
    this.#errors.loopEnded(this.#deps.warn)
    if (this.#failure !== null) throw this.#failure.error
  }

  isSuspended(partition: number): boolean {
    return this.#abandoned.suspendedMs(partition, this.#nowMs) > 0
  }

  progressed(partition: number, ranMs: number): void {
    this.#health = WORKING
    this.#timesStuck = 0
    this.#retried.clear()
    if (ranMs >= RECOVERED_MS) this.#abandoned.forget(partition)
  }

  timedOut(): void {
    if (this.#health.kind !== 'stuck') this.#health = { kind: 'suspect', untilMs: this.#nowMs + this.#args.slot.ttlMs }
  }

  stop(): void {
    if (this.#stopping.signal.aborted) return
    this.#stopping.abort()
    this.#context.runInAsyncScope(() => this.#endTenures('is being released, because its worker is stopping'))
  }

  report(error: unknown, partition: number | null): void {
    this.#errors.report(error, partition)
  }

  get #nowMs(): number {
    return this.#deps.clocks.monotonicMs()
  }

  /** One poll. Returns true if the next should follow at once. */
  async #balance(): Promise<boolean> {
    const { count } = this.#args
    this.#checkHealth()
    if (this.#health.kind === 'stuck') await this.#stayOut(this.#health.untilMs)
    const token = await this.#group.join()
    const workers = await this.#group.workers()
    if (!workers.some((worker) => worker.token === token)) {
      // The membership was revoked. The partitions continue until the next poll has joined again.
      await this.#group.leave()
      return false
    }
    const kept = this.#checkHealth()
    const wanted = shareOf(workers, token) - kept.length
    if (wanted < 0) this.#shed(kept, -wanted)
    if (workers[0]!.count !== count)
      throw standbyError(`its count is ${count}, and it starts once older workers with ${workers[0]!.count} have left`)
    // The other partitions may be about to expire too, and acquiring each again would keep them from healthy workers.
    if (wanted <= 0 || (this.#health.kind !== 'working' && this.#nowMs < this.#health.untilMs)) return false
    const leases = await this.#group.acquirePartitions(wanted)
    this.#checkHealth()
    for (const lease of leases) this.#start(lease)
    return leases.length === BATCH_MAX
  }

  /** Returns the tenures that count toward the share. */
  #checkHealth(): Tenure<State>[] {
    for (const tenure of this.#tenures) {
      if (!tenure.abandoned) continue
      this.#tenures.delete(tenure)
      this.#abandoned.add(tenure.partition, tenure, this.#nowMs)
    }
    const kept = [...this.#tenures].filter((tenure) => tenure.kept)
    if (kept.some(({ partition }) => !this.isSuspended(partition))) return kept
    if (kept.length > 0) this.timedOut()
    // A call under a valid lease can still time out, and that must not count as a failed retry.
    if (this.#health.kind !== 'suspect' || [...this.#tenures].some(({ inCall }) => inCall)) return kept
    // A pause of the process ends the membership too, and slow work returns. Each gets one retry; hung work gets none.
    const cause = this.#group.lapsed ? 'pause' : this.#abandoned.isEmpty ? 'slow work' : null
    if (cause !== null && !this.#retried.has(cause)) {
      this.#retried.add(cause)
      this.#health = WORKING
    } else {
      const delayMs = Math.max(REJOIN.ms, REJOIN.ttls * this.#args.slot.ttlMs) * 2 ** Math.min(this.#timesStuck++, 6)
      this.#health = { kind: 'stuck', untilMs: this.#nowMs + delayMs }
    }
    return kept
  }

  /** Throws unless it is time to try again. Without another worker that is at once, since not every partition may hang. */
  async #stayOut(untilMs: number): Promise<void> {
    this.#endTenures('is being released, because its worker is stuck')
    await this.#group.leave()
    const canRun = Array.from({ length: this.#args.count }).some((_, partition) => !this.isSuspended(partition))
    if (canRun && (this.#nowMs >= untilMs || (await this.#group.workers()).length === 0)) this.#health = WORKING
    if (this.#health.kind === 'stuck')
      throw standbyError('its work hangs on all of its partitions, so it has left the group, and tries again later')
  }

  /** Prefers partitions that do not work here, then those that can move at once, and then the newest. */
  #shed(kept: readonly Tenure<State>[], excess: number): void {
    const rank = ({ partition, failing, inCall }: Tenure<State>): number =>
      this.isSuspended(partition) ? 0 : inCall ? 3 : failing ? 1 : 2
    const ordered = kept.toSorted((a, b) => rank(a) - rank(b) || b.lease.token - a.lease.token)
    for (const tenure of ordered.slice(0, excess)) tenure.end('is moving to another worker')
  }

  #start(lease: Lease): void {
    const tenure = new Tenure(this.#deps, this.#args, this, lease)
    const { partition } = tenure
    this.#tenures.add(tenure)
    if (this.#stopping.signal.aborted) tenure.end('is being released, because its worker is stopping')
    else if (this.isSuspended(partition)) {
      const minutes = Math.ceil(this.#abandoned.suspendedMs(partition, this.#nowMs) / 60_000)
      const limit = Number.isFinite(minutes) ? `, or for ${minutes} min` : ''
      const detail = `several calls for partition ${partition} still hang, so this worker keeps it without running it until one returns${limit}; make the work stop on its signal`
      this.report(new LeaseholdError('LIMIT_REACHED', detail, { executed: 'no' }), partition)
    }
    void tenure.run().then(() => {
      this.#tenures.delete(tenure)
      if (this.#abandoned.remove(partition, tenure)) this.#health = WORKING
    })
  }

  #endTenures(why: string): void {
    for (const tenure of this.#tenures) tenure.end(why)
  }

  /** Waits for each tenure while its lease lasts, and briefly after that, since `close()` ends all leases locally. */
  async #waitForTenures(): Promise<void> {
    const { clocks } = this.#deps
    let heldAtMs = clocks.monotonicMs()
    while (this.#tenures.size > 0 && clocks.monotonicMs() < heldAtMs + DISPOSE_MS) {
      // Unlike `sleep`, this does not end when the client is closed.
      await new Promise<void>((resolve) => clocks.after(SHUTDOWN_POLL_MS, resolve).hold(true))
      if ([...this.#tenures].some(({ lease }) => lease.remainingMs() > 0)) heldAtMs = clocks.monotonicMs()
    }
  }

  #pollFailed(error: unknown): void {
    if (!isTransient(error)) {
      this.#fail(error)
      return
    }
    const problem = error.code === 'LEASE_HELD' ? error.message : error.code
    if (problem !== this.#problem) this.report(error, null)
    this.#problem = problem
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
    this.stop()
  }
}

/** An acquire is lost or STALE if it or its reply was delayed for long. */
const isTransient = (error: unknown): error is LeaseholdError =>
  error instanceof LeaseholdError && (error.retryable || error.code === 'STALE' || error instanceof LeaseLostError)

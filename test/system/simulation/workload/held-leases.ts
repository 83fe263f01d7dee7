/** Reports to the checkers what one process sees of its leases, through the public methods of `Lease` alone. */
import type { HandoverOptions, Lease } from '@leasehold/client'
import type { MutualExclusionChecker } from '../checkers/mutual-exclusion.js'
import type { ProgressChecker, Subject } from '../checkers/progress.js'
import type { RunningWorkChecker } from '../checkers/running-work.js'
import type { Scheduler } from '../env/scheduler.js'

export interface HeldLeasesDeps {
  readonly scheduler: Scheduler
  readonly mutualExclusion: MutualExclusionChecker
  readonly runningWork: RunningWorkChecker
  readonly progress: ProgressChecker
}

const DRAIN_MS = 10_000

const isGivenUp = (reason: string | null): boolean => reason === 'released' || reason === 'transferred'

export class HeldLeases {
  readonly #sim: HeldLeasesDeps
  readonly #process: Subject
  readonly #clockRate: number
  readonly #held = new Set<Lease>()
  /** Until when, in true time, each lease was last seen to be valid. */
  readonly #untilMs = new WeakMap<Lease, number>()
  /** When the validity of each fencing token last began. */
  readonly #renewedMs = new Map<number, number>()
  /** The functions that end the running work. */
  readonly #work = new Set<() => void>()

  constructor(sim: HeldLeasesDeps, process: Subject, clockRate: number) {
    this.#sim = sim
    this.#process = process
    this.#clockRate = clockRate
  }

  get all(): Lease[] {
    return [...this.#held].filter(({ lost }) => lost === null)
  }

  /** Call as soon as the application gets a lease. Safe to call twice. */
  add(lease: Lease): void {
    if (this.#untilMs.has(lease)) return
    this.#sim.mutualExclusion.recordTerms(lease.token, { slot: lease.slot, slots: lease.slots })
    this.#untilMs.set(lease, this.#sim.scheduler.nowMs)
    this.#held.add(lease)
    this.observe()
  }

  /** Call after each reply, which may have extended a lease. */
  observe(): void {
    const { scheduler, mutualExclusion } = this.#sim
    for (const lease of this.#held) {
      const leftMs = lease.remainingMs()
      const untilMs = scheduler.nowMs + leftMs / this.#clockRate
      // The remaining time is rounded down, so a smaller change is no renewal.
      if (leftMs === 0 || untilMs < this.#untilMs.get(lease)! + 2) continue
      this.#untilMs.set(lease, untilMs)
      this.#renewedMs.set(lease.token, untilMs - lease.ttlMs)
      mutualExclusion.recordGrant(this.#process.name, lease.name, lease.token, untilMs)
    }
    this.observeEnds()
  }

  /** Call before each request, which may free a lease. It changes nothing in the client. */
  observeEnds(): void {
    for (const lease of this.#held)
      if (lease.lost !== null && this.#held.delete(lease)) this.#sim.mutualExclusion.recordRelease(lease.token)
  }

  /** Whether the holder or an operator ended the grant. */
  wasEndedOnPurpose(token: number, reason: string | null): boolean {
    return isGivenUp(reason) || this.#sim.mutualExclusion.wasRevoked(token)
  }

  /** When the grant's validity last began, or infinity if the application never had it. */
  renewedMs(token: number): number {
    return this.#renewedMs.get(token) ?? Number.POSITIVE_INFINITY
  }

  /** Call after a step of work that has kept the lease renewed. */
  checkKept(lease: Lease): void {
    const isLost = lease.remainingMs() === 0
    if (isLost && this.wasEndedOnPurpose(lease.token, lease.lost)) return
    const loss = isLost ? (lease.lostSignal().reason as Error).message : null
    this.#sim.progress.checkStep(this.#process, this.#untilMs.get(lease)! - lease.ttlMs, loss)
  }

  /** Records work that the client knows of, and must wait for. Call the result when it has stopped. */
  beginWork(leases: readonly Lease[]): () => void {
    const ends = leases.map(({ token }) => this.#sim.runningWork.begin(token))
    const end = (): void => {
      if (this.#work.delete(end)) for (const one of ends) one()
    }
    this.#work.add(end)
    return end
  }

  endAllWork(): void {
    for (const end of this.#work) end()
  }

  async handOver(lease: Lease, options: HandoverOptions & { readonly drain?: number }): Promise<void> {
    const { scheduler, runningWork } = this.#sim
    const dueMs = scheduler.nowMs + (options.drain ?? DRAIN_MS) / this.#clockRate - 1
    const mayGiveUp = () => scheduler.nowMs >= dueMs || (lease.lost !== null && !isGivenUp(lease.lost))
    const onDrained = runningWork.beginHandover(lease.token, mayGiveUp)
    if (await lease.handover(options)) onDrained()
  }
}

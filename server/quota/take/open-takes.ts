/**
 * The registry of the takes that were not decided on arrival, whichever queue orders them. It finds them for a
 * withdrawal, keeps those that may wait within a budget, resumes them in slices, and counts them for operators.
 */
import type { TakeItem } from '@leasehold/protocol'
import type { Clock } from '../../ports/index.js'
import { ChurnMap } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import { NO_SHARED_MEMORY, type SharedMemory, waitingTakeBytes } from '../memory.js'
import type { Waiting } from '../quota-service.js'
import type { QuotaReplies } from '../replies.js'
import type { TakeRecipient } from './decision.js'
import type { Take } from './take.js'

type Names = Pick<TakeItem, 'quota' | 'key'> & { readonly plan?: string | undefined }

/**
 * The heap that the waiting takes of a member may use, including those that it queues for its followers. Beyond its own
 * `bytesMax`, it uses whatever room `shared` has.
 */
export class WaitingBudget {
  readonly bytesMax: number
  readonly #shared: SharedMemory
  bytes = 0

  constructor(bytesMax: number, shared = NO_SHARED_MEMORY) {
    this.#shared = shared
    this.bytesMax = bytesMax
  }

  get isFull(): boolean {
    return this.bytes >= this.bytesMax && !this.#shared.hasRoom()
  }

  /** Adds (1) or removes (-1) a take that uses `baseBytes` besides its names. */
  count(sign: 1 | -1, baseBytes: number, { quota, key, plan }: Names): void {
    const before = Math.max(this.bytes, this.bytesMax)
    this.bytes += sign * (baseBytes + L.waitingBytesPerChar * (quota.length + (key?.length ?? 0) + (plan?.length ?? 0)))
    this.#shared.add(Math.max(this.bytes, this.bytesMax) - before)
  }
}

export class OpenTakes {
  readonly #clock: Clock
  readonly #replies: QuotaReplies
  readonly #budget: WaitingBudget
  readonly #takes = new ChurnMap<TakeRecipient, ChurnMap<number, Take>>()
  /** The takes that may wait, by quota and key. */
  readonly #waiting = new Map<string, Map<string | null, Set<Take>>>()
  /** The work that waits for its slice, in order. */
  readonly #deferred = new Set<() => void>()
  #wokenInLog = 0
  #scheduled = false

  constructor(clock: Clock, replies: QuotaReplies, budget: WaitingBudget) {
    this.#clock = clock
    this.#replies = replies
    this.#budget = budget
  }

  /** Returns false, and adds nothing, if the take may wait and the budget is used up. One that is in the log always fits. */
  add(take: Take): boolean {
    if (take.mayWait && take.stage !== 'log' && this.#budget.isFull) return false
    const takes = this.#takes.current.get(take.to) ?? new ChurnMap<number, Take>()
    takes.set(take.id, take)
    this.#takes.set(take.to, takes)
    if (!take.mayWait) return true
    const item = take.request.items[0]!
    const keys = this.#waiting.get(item.quota) ?? new Map<string | null, Set<Take>>()
    this.#waiting.set(item.quota, keys.set(item.key, (keys.get(item.key) ?? new Set<Take>()).add(take)))
    this.#budget.count(1, waitingTakeBytes(item.key, keys.get(item.key)!.size - 1), item)
    return true
  }

  /** Does nothing if the take was never added. */
  remove(take: Take): void {
    const takes = this.#takes.current.get(take.to)
    if (takes?.current.get(take.id) === take) {
      takes.delete(take.id)
      if (takes.current.size === 0) this.#takes.delete(take.to)
    }
    if (!take.mayWait) return
    const item = take.request.items[0]!
    const keys = this.#waiting.get(item.quota)
    const ofKey = keys?.get(item.key)
    if (!ofKey?.delete(take)) return
    if (ofKey.size === 0) keys!.delete(item.key)
    if (keys!.size === 0) this.#waiting.delete(item.quota)
    this.#budget.count(-1, waitingTakeBytes(item.key, ofKey.size), item)
  }

  find(to: TakeRecipient, id: number): Take | undefined {
    return this.#takes.current.get(to)?.current.get(id)
  }

  of(to: TakeRecipient): readonly Take[] {
    return [...(this.#takes.current.get(to)?.current.values() ?? [])]
  }

  all(): readonly Take[] {
    return [...this.#takes.current.keys()].flatMap((to) => this.of(to))
  }

  /**
   * Resumes a take in a later slice. Only so many woken takes are in the log at a time, so that new tokens for thousands
   * neither stall the event loop nor overflow the log's queue. `undo` is called instead if the take is withdrawn first.
   */
  wake(take: Take, step: () => void, undo?: () => void): void {
    const resume = (): void => {
      take.enter('running')
      step()
      if (take.afterCommit === null) return
      this.#wokenInLog++
      take.afterCommit.push(this.#onCommitted)
    }
    const leave = (): void => {
      this.#deferred.delete(resume)
      undo?.()
    }
    take.hasWaited = true
    take.enter('woken', { leave })
    this.defer(resume)
  }

  /** Runs `work` in a later slice, after all that was deferred before. Its replies are flushed. */
  defer(work: () => void): void {
    this.#deferred.add(work)
    this.#schedule()
  }

  /** Updates how many takes wait in a client behind its waiting take of this item. */
  setBehind(to: TakeRecipient, { quota, key, plan, cost }: TakeItem, behind: number): void {
    const [ofKey, ofClient] = [this.#waiting.get(quota)?.get(key), this.#takes.current.get(to)?.current]
    if (ofKey === undefined || ofClient === undefined) return
    for (const take of ofKey.size < ofClient.size ? ofKey : ofClient.values()) {
      const item = take.request.items[0]!
      if (take.to === to && ofKey.has(take) && item.plan === plan && take.leastOf(item) === cost) take.behind = behind
    }
  }

  /** See `QuotaService.waiting`. A take counts once it has outlasted an ordinary draw or request to the leader. */
  *waiting(only: string | undefined, nowMs: number): Iterable<Waiting> {
    for (const quota of only === undefined ? this.#waiting.keys() : [only]) {
      for (const [key, ofKey] of this.#waiting.get(quota) ?? []) {
        let [takes, sinceMs] = [0, nowMs]
        for (const take of ofKey) {
          if (take.stage === 'log' || nowMs - take.sinceMs < L.cycleMsMax) continue
          takes += take.request.countWaiting?.() ?? 1 + take.behind
          sinceMs = Math.min(sinceMs, take.sinceMs)
        }
        if (takes > 0) yield { quota, key, takes, sinceMs }
      }
    }
  }

  readonly #onCommitted = (): void => {
    this.#wokenInLog--
    this.#schedule()
  }

  #schedule(): void {
    if (this.#scheduled || this.#deferred.size === 0 || this.#wokenInLog >= L.wokenInLogMax) return
    this.#scheduled = true
    this.#clock.soon(this.#runSlice)
  }

  readonly #runSlice = (): void => {
    let left: number = L.wakeSliceMax
    this.#replies.batch(() => {
      for (const work of this.#deferred) {
        if (left-- === 0 || this.#wokenInLog >= L.wokenInLogMax) break
        this.#deferred.delete(work)
        work()
      }
    })
    this.#scheduled = false
    this.#schedule()
  }
}

/**
 * Decides when the leader sends a new commit index to its followers. Under load the next append follows within 1 to
 * 2 ms and carries it for free, whereas a separate message costs every member an event-loop iteration. So the update
 * is deferred briefly, unless a follower may be waiting for it: a forwarded batch or an internal entry was committed.
 * A follower with a pending read gets the commit index with the read's reply.
 *
 * The delay counts from the latest commit. It is still bounded: commits continue only while appends do.
 */
import type { Clock } from '../../ports/index.js'
import { LOG_LIMITS } from '../limits.js'
import type { ReplicaEntry } from '../log-entry.js'

export class CommitNotifier {
  readonly #clock: Clock
  readonly #memberId: string
  readonly #onDue: () => void
  /** Cancels the running timer. */
  #cancelTimer: (() => void) | null = null
  /** The update must go out with the next messages. */
  #sendNow = false

  /** `onDue` is called when a deferred update has waited long enough. */
  constructor(clock: Clock, memberId: string, onDue: () => void) {
    this.#clock = clock
    this.#memberId = memberId
    this.#onDue = onDue
  }

  /** Whether to defer the update. Reading it resets it, so read it once per `takeMessages` call. */
  get deferred(): boolean {
    const deferred = !this.#sendNow
    this.#sendNow = false
    return deferred
  }

  /** Called with newly committed entries, before they are applied. */
  onCommitted(entries: readonly ReplicaEntry[]): void {
    this.close()
    if (entries.some(({ batch, member }) => batch === 0 || member !== this.#memberId)) this.#sendNow = true
    else this.#cancelTimer = this.#clock.after(LOG_LIMITS.commitUpdateDelayMs, this.#onTimeout)
  }

  /** Cancels the timer. Safe to call twice. */
  close(): void {
    this.#cancelTimer?.()
    this.#cancelTimer = null
  }

  readonly #onTimeout = (): void => {
    this.#cancelTimer = null
    this.#sendNow = true
    this.#onDue()
  }
}

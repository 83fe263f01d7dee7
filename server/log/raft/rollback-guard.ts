/**
 * Stops a member whose data directory was rolled back (restored from a copy, for example) and lost acknowledged writes.
 * The Raft core has already stopped participating. The guard marks the directory, so that every later start fails, and
 * exits the process after a short delay, in which the leader learns of the loss and stops counting the member.
 *
 * On the leader, it logs each such member once.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../ports/index.js'
import type { Store } from '../../storage/index.js'
import { LOG_LIMITS } from '../limits.js'
import type { DataLoss, RaftStatus } from './core/index.js'

interface RollbackGuardDeps {
  readonly store: Pick<Store, 'markRolledBack'>
  readonly clock: Clock
  readonly telemetry: Telemetry
}

export class RollbackGuard {
  readonly #deps: RollbackGuardDeps
  readonly #fatal: (error: Error) => void
  /** When this member detected its own data loss, or null. */
  #sinceMs: number | null = null
  #exitError: Error | null = null
  /** The peers whose data loss has been logged in this term. */
  #logged: ReadonlySet<PeerId> = new Set()

  constructor(deps: RollbackGuardDeps, fatal: (error: Error) => void) {
    this.#deps = deps
    this.#fatal = fatal
  }

  tick({ lost, progress }: RaftStatus): void {
    if (lost !== null) this.#onLocalLoss(lost)
    const others = progress.filter(({ state }) => state === 'lost').map(({ peer }) => peer)
    for (const peer of others) {
      if (this.#logged.has(peer)) continue
      this.#deps.telemetry.log('error', 'member lost acknowledged writes', { peer, counts: false })
    }
    if (others.length !== this.#logged.size) this.#logged = new Set(others)
  }

  #onLocalLoss({ leader, term, index }: DataLoss): void {
    const { store, clock, telemetry } = this.#deps
    const nowMs = clock.monotonicMs()
    const reason =
      `The data directory was rolled back: it acknowledged entry ${index} to the leader "${leader}" in term ${term}, ` +
      'and has since lost acknowledged writes.'
    if (this.#sinceMs === null) {
      this.#sinceMs = nowMs
      telemetry.log('error', 'data directory rolled back', { leader, term, index })
      store.markRolledBack(reason).then((error) => {
        this.#exitError = error
      }, this.#fatal)
    } else if (this.#exitError !== null && nowMs - this.#sinceMs >= LOG_LIMITS.rollbackExitDelayMs) {
      this.#fatal(this.#exitError)
    }
  }
}

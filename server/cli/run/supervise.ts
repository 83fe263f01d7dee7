/**
 * Keeps a command within its lease: renews in time, sends SIGTERM if renewals fail, and sends SIGKILL before another
 * holder can acquire the lease. It decides by the lease's local clock, and periodically asks the cluster whether the
 * lease was revoked.
 */

/** Fractions of the TTL remaining at which the lease is renewed, SIGTERM is sent, and SIGKILL is sent. */
export const TTL_FRACTIONS = { renew: 2 / 3, term: 1 / 4, kill: 1 / 10 } as const
/** The lease is checked at least this often, whatever its TTL. */
const CHECK_MS_MAX = 1_000
const CHECK_MS_MIN = 5
/** After this long without a renewal or confirmation, ask the cluster whether the lease is still held. */
const CONFIRM_MS = 2_500

/** The part of a lease that the supervisor uses. */
export interface SupervisedLease {
  /** Never throws; 0 once the lease is lost. */
  remainingMs(): number
  /** Rejects if the renewal fails. */
  renew(): Promise<unknown>
  /** Asks the cluster whether the lease is still held, and marks it lost if not. May reject. */
  confirm(): Promise<unknown>
  /** Fires when the lease is lost. */
  lostSignal(): AbortSignal
}

/** The command and all of its descendants. */
export interface SupervisedCommand {
  signal(name: 'SIGTERM' | 'SIGKILL'): void
  /** Reports the lease's remaining time after each renewal or confirmation. */
  reportRemaining(remainingMs: number): void
}

/** `held`: normal operation. `terminating`: SIGTERM was sent. `killed`: SIGKILL was sent. Only moves forward. */
export type Stage = 'held' | 'terminating' | 'killed'

/** Chooses the action for the given remaining time. */
export function nextAction(stage: Stage, remainingMs: number, ttlMs: number): 'wait' | 'renew' | 'terminate' | 'kill' {
  if (stage === 'killed') return 'wait'
  if (remainingMs <= ttlMs * TTL_FRACTIONS.kill) return 'kill'
  if (stage === 'terminating') return 'wait'
  if (remainingMs <= ttlMs * TTL_FRACTIONS.term) return 'terminate'
  return remainingMs <= ttlMs * TTL_FRACTIONS.renew ? 'renew' : 'wait'
}

/** The delay until the next check, chosen so that no threshold is overshot by more than timer latency. */
export function nextCheckMs(stage: Stage, remainingMs: number, ttlMs: number): number {
  const fraction =
    stage === 'terminating'
      ? TTL_FRACTIONS.kill
      : remainingMs > ttlMs * TTL_FRACTIONS.renew
        ? TTL_FRACTIONS.renew
        : TTL_FRACTIONS.term
  return Math.max(CHECK_MS_MIN, Math.min(CHECK_MS_MAX, ttlMs / 10, remainingMs - ttlMs * fraction))
}

export class Supervisor {
  stage: Stage = 'held'
  readonly #grant: SupervisedLease
  readonly #processes: SupervisedCommand
  readonly #ttlMs: number
  readonly #onStage: (stage: Stage) => void
  readonly #check = () => this.#tick()
  #requestInFlight = false
  /** When the cluster last confirmed that the lease is held. */
  #confirmedAtMs = 0
  #timer: NodeJS.Timeout | null = null

  constructor(grant: SupervisedLease, group: SupervisedCommand, ttlMs: number, onStage: (stage: Stage) => void) {
    this.#grant = grant
    this.#processes = group
    this.#ttlMs = ttlMs
    this.#onStage = onStage
  }

  start(): void {
    this.#grant.lostSignal().addEventListener('abort', this.#check, { once: true })
    this.#onConfirmed()
    this.#tick()
  }

  /** Call when this process resumes after being stopped. Checks the lease immediately. */
  onResume(): void {
    this.#confirmedAtMs = Number.NEGATIVE_INFINITY
    this.#tick()
  }

  /** Call when the command has exited. The watchdog may have killed it while this process was stopped. */
  onExit(): void {
    if (nextAction(this.stage, this.#grant.remainingMs(), this.#ttlMs) === 'kill') this.#tick()
  }

  /** Stops renewing and signaling. Safe to call twice. */
  stop(): void {
    this.#grant.lostSignal().removeEventListener('abort', this.#check)
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = null
    this.stage = 'killed'
  }

  #tick(): void {
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = null
    if (this.stage === 'killed') return
    const remainingMs = this.#grant.remainingMs()
    const action = nextAction(this.stage, remainingMs, this.#ttlMs)
    if (action === 'kill') {
      this.#escalate('killed', 'SIGKILL')
      return
    }
    if (action === 'terminate') this.#escalate('terminating', 'SIGTERM')
    if (action === 'renew') this.#request(() => this.#grant.renew())
    else if (performance.now() - this.#confirmedAtMs >= CONFIRM_MS) this.#request(() => this.#grant.confirm())
    this.#timer = setTimeout(this.#check, nextCheckMs(this.stage, remainingMs, this.#ttlMs))
  }

  #escalate(stage: Stage, signal: 'SIGTERM' | 'SIGKILL'): void {
    this.stage = stage
    this.#processes.signal(signal)
    // Report after signaling, so that nothing can delay the signal. The command's own output may therefore come first.
    this.#onStage(stage)
  }

  /** Keeps at most one request in flight. A failed one is retried at the next check; the client applies backoff. */
  #request(send: () => Promise<unknown>): void {
    if (this.#requestInFlight) return
    this.#requestInFlight = true
    send()
      .then(
        () => this.#onConfirmed(),
        () => undefined,
      )
      .finally(() => {
        this.#requestInFlight = false
      })
  }

  #onConfirmed(): void {
    this.#confirmedAtMs = performance.now()
    this.#processes.reportRemaining(this.#grant.remainingMs())
  }
}

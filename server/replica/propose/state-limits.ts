/**
 * Enforces the limits on the state's growth before a command enters the log: low disks (disk/space-guard.ts), the memory budget
 * (state-budget.ts) and the number of idempotency records (dedup-limit.ts). Must never refuse the retry of a request
 * that was already executed: its sender would be told that it failed.
 */
import { type ClientCommand, type ErrorCode, INTERNAL_OP, TRIM_ENDINGS_FORMAT } from '@leasehold/protocol'
import type { Applier } from '../apply/applier.js'
import { DISK_LOW, grows } from '../disk/space-guard.js'
import { REPLICA_LIMITS } from '../limits.js'
import type { PartsOptions } from '../options.js'
import type { Recipient } from '../replica.js'
import { addsToRemembered, isRemembered, REMEMBERS_ENOUGH } from './dedup-limit.js'
import { StateBudget } from './state-budget.js'

type Refusal = readonly [code: ErrorCode, detail: string]
type Submit = Applier['submit']

export class StateLimits {
  readonly #options: PartsOptions
  readonly #pipeline: Applier
  readonly #resubmit: Submit
  readonly #budget: StateBudget
  readonly #rememberedMax: number
  readonly #detached = new WeakSet<Recipient>()
  /** The log has a warning that the budget is reached. */
  #warned = false
  /** The applied index when tombstones were last trimmed: one trim per entry is enough. */
  #trimmedAt = 0

  /** `resubmit` takes a command that turned out to be a retry, through all other checks again. */
  constructor(options: PartsOptions, pipeline: Applier, resubmit: Submit) {
    this.#options = options
    this.#pipeline = pipeline
    this.#resubmit = resubmit
    this.#budget = new StateBudget(options.stateBytesMax)
    this.#rememberedMax = options.rememberedMax ?? REPLICA_LIMITS.rememberedMax
  }

  /** Passes the command on to the pipeline, or refuses it. */
  submit(command: ClientCommand, to: Recipient, id: number, attempt: number, deadlineMs: number): void {
    const { machine, log } = this.#options
    const refusal = this.#refusal(command)
    if (refusal === null || isRemembered(machine.current, command)) {
      this.#pipeline.submit(command, to, id, attempt, deadlineMs)
    } else if (!mayBeRetry(command, attempt)) {
      this.#pipeline.refuse(to, id, attempt, ...refusal)
    } else {
      // An earlier attempt may have been committed through another member, and not be applied here yet.
      const decide = (upToDate: boolean): void => {
        if (this.#detached.has(to)) return
        if (!upToDate) this.#pipeline.refuse(to, id, attempt, 'NO_QUORUM')
        else if (isRemembered(machine.current, command)) this.#resubmit(command, to, id, attempt, deadlineMs)
        else this.#pipeline.refuse(to, id, attempt, ...refusal)
      }
      log.readBarrier().then(
        () => decide(true),
        () => decide(false),
      )
    }
  }

  detach(to: Recipient): void {
    this.#detached.add(to)
  }

  tick(): void {
    const { machine, log } = this.#options
    const state = machine.current
    const { standings, appliedIndex } = this.#pipeline
    this.#budget.update(standings.budgets, state)
    if (!log.leading || state.format < TRIM_ENDINGS_FORMAT || appliedIndex === this.#trimmedAt) return
    const keepRows = this.#budget.endingRowsToKeep(state)
    if (keepRows === null) return
    this.#trimmedAt = appliedIndex
    this.#pipeline.want({ op: INTERNAL_OP.trimEndings, keepRows })
  }

  /** About once a second. */
  report(): void {
    const { machine, log, telemetry } = this.#options
    const { stateBytes, rememberedCount } = machine.current
    const budgetBytes = this.#budget.bytes
    const reached = stateBytes >= budgetBytes
    // Only an entry drops expired records, and if every command is refused there may be no other.
    if (log.leading && (reached || rememberedCount >= this.#rememberedMax))
      this.#pipeline.want({ op: INTERNAL_OP.sweep })
    if (reached && !this.#warned) telemetry.log('warn', 'state budget reached', { stateBytes, budgetBytes })
    // A state that hovers at the budget is logged once.
    this.#warned = reached || (this.#warned && stateBytes >= 0.9 * budgetBytes)
    telemetry.gauge('state_bytes', stateBytes)
    telemetry.gauge('state_budget_bytes', budgetBytes)
  }

  #refusal(command: ClientCommand): Refusal | null {
    const state = this.#options.machine.current
    if (this.#pipeline.growth.refused && grows(command)) return ['OVERLOADED', DISK_LOW]
    if (this.#budget.refuses(state, command)) return ['LIMIT_REACHED', this.#budget.refusal(state)]
    if (state.rememberedCount < this.#rememberedMax || !addsToRemembered(state, command)) return null
    return ['LIMIT_REACHED', REMEMBERS_ENOUGH]
  }
}

/** The client library counts its attempts. A request with an Idempotency-Key may have been sent before without saying so. */
function mayBeRetry(command: ClientCommand, attempt: number): boolean {
  if (!('request' in command) || command.request === null) return false
  return attempt > 1 || typeof command.request.key === 'string'
}

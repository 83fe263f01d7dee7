/**
 * Holds a batch for up to 2 ms if it contains only acquires that will queue behind a holder. Flushing them alone gains
 * nothing, and on a contended lease that fsync would delay the holder's release. They keep their order, because later
 * commands join the same batch behind them. An acquire that could be granted now is never delayed.
 */
import { type ClientCommand, type LeaseView, mayWait, OP } from '@leasehold/protocol'
import type { Clock } from '../../ports/index.js'
import { REPLICA_LIMITS } from '../limits.js'
import type { Batch } from './batch.js'

export class WaiterLinger {
  readonly #clock: Clock
  readonly #leaseOf: (name: string) => LeaseView | null
  readonly #onTimeout: () => void
  /** A timer is pending. Successive batches share it. */
  #armed = false
  /** The number of the batch that was last checked. `#sinceMs` is when it could first have been written. */
  #batch = 0
  #sinceMs = 0

  /** `leaseOf` reads a lease from the applied state. `onTimeout` is called when the linger ends. */
  constructor(clock: Clock, leaseOf: (name: string) => LeaseView | null, onTimeout: () => void) {
    this.#clock = clock
    this.#leaseOf = leaseOf
    this.#onTimeout = onTimeout
  }

  /** Whether this batch, which would be flushed alone, should wait for more commands. */
  shouldWait(batch: Batch | null, nowMs: number): boolean {
    if (batch === null || batch.count > REPLICA_LIMITS.waiterLingerCommandsMax) return false
    // Time spent waiting for the disk does not count: the batch should meet the commands sent once the disk is free.
    if (batch.number !== this.#batch) this.#sinceMs = nowMs
    this.#batch = batch.number
    const leftMs = this.#sinceMs + REPLICA_LIMITS.waiterLingerMs - nowMs
    if (leftMs <= 0 || !batch.commands.every(this.#willQueue)) return false
    if (!this.#armed) {
      this.#armed = true
      this.#clock.after(leftMs, this.#expired)
    }
    return true
  }

  readonly #willQueue = (command: ClientCommand): boolean => {
    if (command.op !== OP.acquire || !mayWait(command)) return false
    const lease = this.#leaseOf(command.name)
    return lease !== null && lease.holderCount >= (command.slots ?? 1)
  }

  readonly #expired = (): void => {
    this.#armed = false
    this.#onTimeout()
  }
}

/** Counts the commands that cannot linger. In a batch too large to linger, that is all of them. */
export function countUrgent(commands: readonly ClientCommand[]): number {
  if (commands.length > REPLICA_LIMITS.waiterLingerCommandsMax) return commands.length
  let count = 0
  for (const command of commands) if (command.op !== OP.acquire || !mayWait(command)) count++
  return count
}

/** What a quota hands to the table of calls and to the wheel of deadlines. */
import { CRITICALITY, type Criticality, OP } from '@leasehold/protocol'
import { Call } from './call.js'
import type { Timeout } from './deadline.js'
import type { LeaseholdError } from './errors.js'
import type { Taken } from './quotatypes.js'
import type { Mark } from './validity.js'

/** Somebody who waits for tokens. */
export interface Waiting {
  readonly tokens: number
  /** Fewer are of no use to it. */
  readonly least: number
  readonly sinceMs: number
  /** It was known then that there were none. */
  readonly scarce: boolean
  readonly timeout: Timeout
  /** Null: as the client says. */
  readonly criticality: Criticality | null
  readonly done: (taken: Taken) => void
  readonly failed: (error: LeaseholdError) => void
}

export { Alarm } from './deadline.js'

/** One request draws for all who wait: it counts as much as the one of them that would miss it most. */
export function mostCritical(waiting: readonly Waiting[]): Criticality | null {
  let most: Criticality | null = waiting[0]?.criticality ?? null
  for (const { criticality } of waiting) {
    if (criticality === CRITICALITY.critical) return criticality
    if (most === CRITICALITY.sheddable) most = criticality
  }
  return most
}

/** One request for tokens, and a report of what became of others. */
export class DrawCall extends Call {
  override readonly op = OP.draw
  readonly #body: () => readonly unknown[]
  readonly #told: (code: number, fields: readonly unknown[], mark: Mark) => void
  readonly #lost: (error: LeaseholdError) => void

  constructor(body: DrawCall['fields'], told: DrawCall['answered'], lost: DrawCall['failed'], holds: boolean) {
    super()
    this.#body = body
    this.#told = told
    this.#lost = lost
    this.holds = holds
  }
  override fields(): readonly unknown[] {
    return this.#body()
  }
  override answered(code: number, fields: readonly unknown[], mark: Mark): void {
    this.#told(code, fields, mark)
  }
  override failed(error: LeaseholdError): void {
    this.#lost(error)
  }
}

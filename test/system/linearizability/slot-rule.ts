/** The rule for sharing a lease, for all checkers: no more holders than any of them tolerates, each in its own slot. */

export interface SlotTerms {
  /** Null if unknown. */
  readonly slot: number | null
  /** The `slots` that the holder asked for. Infinity if unknown. */
  readonly slots: number
}

export const EXCLUSIVE: SlotTerms = { slot: 0, slots: 1 }
export const UNKNOWN_TERMS: SlotTerms = { slot: null, slots: Number.POSITIVE_INFINITY }

/** Returns why these holders cannot hold one lease at the same time, or null if they can. */
export function slotViolation(holders: readonly SlotTerms[]): string | null {
  const taken = new Set<number>()
  for (const { slot, slots } of holders) {
    if (holders.length > slots) return `${holders.length} holders, but one has slots ${slots}`
    if (slot === null) continue
    if (slot >= slots) return `a holder with slots ${slots} is in slot ${slot}`
    if (taken.has(slot)) return `two holders in slot ${slot}`
    taken.add(slot)
  }
  return null
}

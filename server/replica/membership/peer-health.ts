/** What the other members said of themselves last: each tells the others about once a second. */
import type { Configuration, LogIndex, PeerId } from '@leasehold/protocol'
import type { Standing } from '../../log/index.js'

export class PeerHealth {
  /** How far each was. */
  readonly applied = new Map<PeerId, LogIndex>()
  /** Whether its disk was low. Of whom nothing was heard, nothing is known. */
  readonly low = new Map<PeerId, boolean>()
  /** Its memory budget for the state. Members of 0.2.0 and earlier have none. */
  readonly budgets = new Map<PeerId, number>()
  /** Who has said something since its link was lost last, if only the greeting. */
  readonly heardOf = new Set<PeerId>()

  /** The highest index that another member has reported as applied. */
  get appliedMax(): number {
    let max = 0
    for (const index of this.applied.values()) max = Math.max(max, index)
    return max
  }

  /** Of peers that the configuration names; the others are forgotten. */
  heard(from: PeerId, { applied, low, budgetBytes }: Standing, configuration: Configuration | null): void {
    const named = configuration?.addresses ?? {}
    for (const peer of this.applied.keys()) {
      if (Object.hasOwn(named, peer)) continue
      this.applied.delete(peer)
      this.low.delete(peer)
      this.budgets.delete(peer)
      this.heardOf.delete(peer)
    }
    if (!Object.hasOwn(named, from)) return
    this.applied.set(from, applied)
    this.low.set(from, low)
    if (budgetBytes === undefined) this.budgets.delete(from)
    else this.budgets.set(from, budgetBytes)
    this.heardOf.add(from)
  }

  linked(peer: PeerId, up: boolean): void {
    if (up) this.heardOf.add(peer)
    else this.heardOf.delete(peer)
  }
}

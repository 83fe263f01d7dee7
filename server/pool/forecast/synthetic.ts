/** Synthetic tenants and workers for simulations. The names are fixed, so results are reproducible. */
import { type Card, WORKER, zonesOf } from '@leasehold/protocol'

export function* syntheticTenants(count: number): Generator<string, void> {
  for (let i = 1; i <= count; i++) yield `tenant-${i}`
}

/** Workers `w1`, `w2`, ..., assigned round-robin to zones `z1`, `z2`, ... */
export const syntheticWorkers = (count: number, zones: number): readonly Card[] =>
  Array.from({ length: count }, (_, i) => newCard(`w${i + 1}`, `z${1 + (i % zones)}`))

/** Returns `cards` plus `count` new workers, each added to the zone that is smallest at that point. */
export function addWorkers(cards: readonly Card[], count: number): readonly Card[] {
  const sizes = new Map(zonesOf(cards).map((zone) => [zone.name, zone.cards.length]))
  if (sizes.size === 0) sizes.set('z1', 0)
  const existing = new Set(cards.map(({ id }) => id))
  const added: Card[] = []
  for (let i = 1; added.length < count; i++) {
    const id = `new-${i}`
    if (existing.has(id)) continue
    const [zone, size] = [...sizes].reduce((least, one) => (one[1] < least[1] ? one : least))
    sizes.set(zone, size + 1)
    added.push(newCard(id, zone))
  }
  return [...cards, ...added]
}

const newCard = (id: string, zone: string): Card => ({ id, zone, weight: 1, state: WORKER.up })

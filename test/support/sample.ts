/** Picks `count` items, spread evenly over the list. The seed rotates the choice: consecutive seeds cover them all. */
export function sample<T>(items: readonly T[], count: number, seed: number): T[] {
  const length = Math.min(count, items.length)
  return Array.from({ length }, (_, at) => items.at((seed + Math.floor((at * items.length) / length)) % items.length)!)
}

/**
 * Remembers which item of a take from several quotas or keys caused its denial. The reply does not show that: it names
 * no key, and a shadow admission describes the first item.
 */
import type { TakeItem } from '@leasehold/protocol'

/** A take keeps the same array of items from its arrival to its reply. */
const deniedItems = new WeakMap<readonly TakeItem[], TakeItem>()

export function markDenied(items: readonly TakeItem[], item: TakeItem): void {
  if (items.length > 1) deniedItems.set(items, item)
}

export function deniedItemOf(items: readonly TakeItem[]): TakeItem {
  return items.length > 1 ? (deniedItems.get(items) ?? items[0]!) : items[0]!
}

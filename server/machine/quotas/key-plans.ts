/** Plan overrides for individual keys of per-key quotas. An override takes precedence over the plan in a request. */

import { ROW_BYTES, textBytes } from '../heap-bytes.js'
import type { Row } from '../tables/dirty-rows.js'
import { type Codec, Table } from '../tables/table.js'

interface KeyPlan extends Row {
  readonly quota: string
  readonly key: string
  plan: string
}

/** Quota names contain no spaces; keys may. */
export const rowKey = (quota: string, key: string): string => `${quota} ${key}`

export function splitRowKey(name: string): { readonly quota: string; readonly key: string } {
  const space = name.indexOf(' ')
  return { quota: name.slice(0, space), key: name.slice(space + 1) }
}

const codec: Codec<KeyPlan> = {
  name: 'keyplans',
  keyOf: ({ quota, key }) => rowKey(quota, key),
  bytesOf: ({ quota, key }) => ROW_BYTES.keyPlan + 2 * textBytes(rowKey(quota, key)),
  encode: ({ plan }) => [plan],
  decode: (key, fields) => ({ saved: 0, change: -1, ...splitRowKey(key), plan: fields.text() }),
}

export class KeyPlans {
  readonly table = new Table(codec)
  /** The number of overrides by quota and plan. */
  readonly #counts = new Map<string, Map<string, number>>()

  buildIndexes(): void {
    for (const row of this.table.values()) this.#addToCount(row, 1)
  }

  get(quota: string, key: string): string | null {
    return this.#counts.has(quota) ? (this.table.get(rowKey(quota, key))?.plan ?? null) : null
  }

  /** The number of keys that are assigned to the plan. */
  count(quota: string, plan: string): number {
    return this.#counts.get(quota)?.get(plan) ?? 0
  }

  set(quota: string, key: string, plan: string): void {
    const row = this.table.get(rowKey(quota, key))
    if (row === undefined) {
      this.table.insert(rowKey(quota, key), { saved: 0, change: -1, quota, key, plan })
    } else {
      this.#addToCount(row, -1)
      row.plan = plan
      this.table.touch(row)
    }
    this.#addToCount({ quota, plan }, 1)
  }

  /** The key must have an override. */
  remove(quota: string, key: string): void {
    const row = this.table.get(rowKey(quota, key))!
    this.table.remove(rowKey(quota, key), row)
    this.#addToCount(row, -1)
  }

  /** Call when the quota is deleted or is no longer per-key. */
  removeAll(quota: string): void {
    if (!this.#counts.has(quota)) return
    for (const row of [...this.table.values()]) if (row.quota === quota) this.remove(quota, row.key)
  }

  #addToCount({ quota, plan }: Pick<KeyPlan, 'quota' | 'plan'>, delta: number): void {
    const counts = this.#counts.get(quota) ?? new Map<string, number>()
    const count = (counts.get(plan) ?? 0) + delta
    if (count === 0) counts.delete(plan)
    else counts.set(plan, count)
    if (counts.size === 0) this.#counts.delete(quota)
    else this.#counts.set(quota, counts)
  }
}

/** The indexes of API keys and roles, with which a change or a lookup reads only those that it concerns. */
import { type AccessKey, LIMITS, type Role } from '@leasehold/protocol'
import { GenerationalMap } from './collections/generational-map.js'
import { IndexedHeap } from './collections/indexed-heap.js'
import { OrderedNames } from './leases/ordered-names.js'

/** The Unix time at which the sweep marks the key as expired or, if it is marked, deletes it. */
const keyDueMs = ({ expiresMs = Number.POSITIVE_INFINITY, expired }: AccessKey): number =>
  expiresMs + (expired ? LIMITS.expiredKeyRetentionMs : 0)

interface IndexedKey {
  readonly value: AccessKey
  /** Its index in one of the heaps. */
  position: number
}

const expiresBefore = ({ value: a }: IndexedKey, { value: b }: IndexedKey): boolean =>
  a.expiresMs! < b.expiresMs! || (a.expiresMs === b.expiresMs && a.id < b.id)

/** Principals contain no spaces. */
const ownerEntry = ({ principal, id }: AccessKey): string => `${principal} ${id}`

export class KeyIndex {
  readonly #byOwner = new OrderedNames()
  /** The keys that have an expiry and are not marked as expired yet. */
  readonly #expiring = new IndexedHeap('position', expiresBefore)
  readonly #expired = new IndexedHeap('position', expiresBefore)

  add(row: IndexedKey): void {
    this.#byOwner.add(ownerEntry(row.value))
    this.#heapOf(row.value)?.add(row)
  }

  remove(row: IndexedKey): void {
    this.#byOwner.delete(ownerEntry(row.value))
    this.#heapOf(row.value)?.remove(row)
  }

  /** Yields the IDs of the keys whose owner is `owner` or, with `isPrefix`, starts with it. Sorted by owner and ID. */
  *idsOf(owner: string, isPrefix: boolean): Generator<string, void> {
    const start = isPrefix ? owner : `${owner} `
    for (const entry of this.#byOwner.from(start)) {
      if (!entry.startsWith(start)) return
      yield entry.slice(entry.lastIndexOf(' ') + 1)
    }
  }

  /** The next key to be marked as expired. */
  get nextToExpire(): AccessKey | null {
    return this.#expiring.size === 0 ? null : this.#expiring.first.value
  }

  get longestExpired(): AccessKey | null {
    return this.#expired.size === 0 ? null : this.#expired.first.value
  }

  get nextDueMs(): number {
    return Math.min(firstDueMs(this.#expiring), firstDueMs(this.#expired))
  }

  /** The keys that the sweep must mark or delete, sorted by ID. */
  due(wallMs: number): AccessKey[] {
    return [this.#expiring, this.#expired]
      .flatMap((heap) => heap.leading(({ value }) => keyDueMs(value) <= wallMs))
      .map(({ value }) => value)
      .sort((a, b) => (a.id < b.id ? -1 : 1))
  }

  #heapOf({ expiresMs, expired }: AccessKey): KeyHeap | null {
    if (expiresMs === undefined) return null
    return expired ? this.#expired : this.#expiring
  }
}

type KeyHeap = IndexedHeap<'position', IndexedKey>
const firstDueMs = (heap: KeyHeap): number => (heap.size === 0 ? Number.POSITIVE_INFINITY : keyDueMs(heap.first.value))

export const managesAccess = ({ rules }: Pick<Role, 'rules'>): boolean =>
  rules.some(({ verbs }) => verbs.includes('access:manage'))

export const isWildcard = (pattern: string): boolean => pattern.endsWith('*')

export class RoleIndex {
  /** The roles that may manage access. */
  readonly managing = new Set<Role>()
  /** Arrays, because most patterns are in one role, and a Set would take three times the memory. */
  readonly #byPattern = new GenerationalMap<string, Role[]>()
  /** The number of wildcard patterns, by the length of their prefix. */
  readonly #prefixLengths = new Map<number, number>()

  add({ value: role }: { readonly value: Role }): void {
    if (managesAccess(role)) this.managing.add(role)
    for (const pattern of role.principals) {
      const roles = this.#byPattern.get(pattern)
      if (roles === undefined) this.#byPattern.add(pattern, [role])
      else roles.push(role)
      this.#countPrefix(pattern, 1)
    }
  }

  remove({ value: role }: { readonly value: Role }): void {
    this.managing.delete(role)
    for (const pattern of role.principals) {
      const roles = this.#byPattern.get(pattern)!
      if (roles.length === 1) this.#byPattern.delete(pattern)
      else roles.splice(roles.indexOf(role), 1)
      this.#countPrefix(pattern, -1)
    }
  }

  /** The roles with a pattern that matches one of these principals or groups, sorted by name. */
  matching(names: readonly string[]): Role[] {
    const lengths = [...this.#prefixLengths.keys()]
    const patterns = names.flatMap((name) => [
      name,
      ...lengths.filter((length) => length <= name.length).map((length) => `${name.slice(0, length)}*`),
    ])
    const roles = new Set(patterns.flatMap((pattern) => this.#byPattern.get(pattern) ?? []))
    return [...roles].sort((one, other) => (one.name < other.name ? -1 : 1))
  }

  #countPrefix(pattern: string, change: number): void {
    if (!isWildcard(pattern)) return
    const length = pattern.length - 1
    const count = (this.#prefixLengths.get(length) ?? 0) + change
    if (count === 0) this.#prefixLengths.delete(length)
    else this.#prefixLengths.set(length, count)
  }
}

/**
 * API keys and roles. Authentication is enabled once a key or a role exists. It cannot be disabled again, because no
 * command removes the last of them.
 */

import {
  type AccessKey,
  type Groups,
  groupMatcher,
  hasRole,
  isGroup,
  LIMITS,
  principalsOf,
  Rights,
  type Role,
  ruleFields,
  rulesOfFields,
} from '@leasehold/protocol'
import { ROW_BYTES, roleBytes, textBytes } from './heap-bytes.js'
import type { Row } from './tables/dirty-rows.js'
import { type Codec, Table } from './tables/table.js'

/** Bounds the rights cache: certificates and JWTs can introduce any number of principals. Long entries count more. */
const RIGHTS_CACHE_MAX = 20_000

interface ValueRow<T> extends Row {
  value: T
}
const toRow = <T>(value: T): ValueRow<T> => ({ saved: 0, change: -1, value })

const keyCodec: Codec<ValueRow<AccessKey>> = {
  name: 'accesskeys',
  keyOf: ({ value }) => value.id,
  bytesOf: ({ value: { principal, createdBy, expiresMs } }) =>
    ROW_BYTES.accessKey +
    (expiresMs === undefined ? 0 : ROW_BYTES.keyExpiry) +
    textBytes(principal) +
    textBytes(createdBy),
  encode: ({ value: { hash, principal, createdBy, createdMs, expiresMs, expired } }) => [
    ...[hash, principal, createdBy, createdMs],
    ...(expiresMs === undefined ? [] : [expiresMs, expired ? 1 : 0]),
  ],
  decode(id, f) {
    const key = { id, hash: f.text(), principal: f.text(), createdBy: f.text(), createdMs: f.int() }
    return toRow(f.more ? { ...key, expiresMs: f.int(), ...(f.int() !== 0 && { expired: true }) } : key)
  },
}

/** The Unix time at which the sweep marks the key as expired or, if it is marked, deletes it. */
export const keyDueMs = ({ expiresMs = Number.POSITIVE_INFINITY, expired }: AccessKey): number =>
  expiresMs + (expired ? LIMITS.expiredKeyRetentionMs : 0)

const roleCodec: Codec<ValueRow<Role>> = {
  name: 'roles',
  keyOf: ({ value }) => value.name,
  bytesOf: ({ value }) => roleBytes(value),
  encode: ({ value }) => [value.version, value.principals.join(' '), ...ruleFields(value.rules)],
  decode: (name, f) =>
    toRow({ name, version: f.int(), principals: principalsOf(f.text()), rules: rulesOfFields(f.rest()) }),
}

/** The read-only part of `Access`. */
export type AccessView = Pick<
  Access,
  'enabled' | 'version' | 'key' | 'keys' | 'nextKeyDueMs' | 'role' | 'roles' | 'rightsOf' | 'groupLikeOwners'
>

export class Access {
  readonly keyTable = new Table(keyCodec)
  readonly roleTable = new Table(roleCodec)
  /**
   * Replaced on every change, and distinct in every machine instance, such as one loaded from a snapshot. A cached
   * authorization decision is valid while this stays the same.
   */
  version = Symbol()
  readonly #rights = new Map<string, Rights>()
  /** Null if it must be recomputed. */
  #nextKeyDueMs: number | null = null
  #rightsWeight = 0
  #groupLikeOwners: readonly string[] | null = null

  get enabled(): boolean {
    return this.keyTable.size + this.roleTable.size > 0
  }

  key(id: string): AccessKey | null {
    return this.keyTable.get(id)?.value ?? null
  }

  /** Sorted by id. */
  keys(): readonly AccessKey[] {
    return sortedValues(this.keyTable)
  }

  /** The earliest `keyDueMs` of any key, or Infinity. */
  get nextKeyDueMs(): number {
    if (this.#nextKeyDueMs === null) {
      this.#nextKeyDueMs = Number.POSITIVE_INFINITY
      for (const [, { value }] of this.keyTable.rows())
        this.#nextKeyDueMs = Math.min(this.#nextKeyDueMs, keyDueMs(value))
    }
    return this.#nextKeyDueMs
  }

  role(name: string): Role | null {
    return this.roleTable.get(name)?.value ?? null
  }

  /** Sorted by name. */
  roles(): readonly Role[] {
    return sortedValues(this.roleTable)
  }

  rightsOf(principal: string, groups: Groups = ''): Rights {
    const key = groups === '' ? principal : `${principal} ${groups}`
    let rights = this.#rights.get(key)
    if (rights === undefined) {
      if (this.#rightsWeight >= RIGHTS_CACHE_MAX) this.#clearRights()
      const namesGroup = groupMatcher(groups, this.groupLikeOwners)
      rights = new Rights(sortedValues(this.roleTable, (role) => hasRole(principal, role) || namesGroup(role)))
      this.#rights.set(key, rights)
      this.#rightsWeight += Math.ceil((key.length + 1) / 256)
    }
    return rights
  }

  /** The owners of keys whose names look like groups. No new one can appear from GROUP_FORMAT on. */
  get groupLikeOwners(): readonly string[] {
    this.#groupLikeOwners ??= sortedValues(this.keyTable, ({ principal }) => isGroup(principal)).map(
      ({ principal }) => principal,
    )
    return this.#groupLikeOwners
  }

  #clearRights(): void {
    this.#rights.clear()
    this.#rightsWeight = 0
  }

  /** Stores the key, or deletes it if `key` is null. */
  putKey(id: string, key: AccessKey | null): void {
    if (isGroup((key ?? this.key(id)!).principal)) {
      this.#groupLikeOwners = null
      this.#clearRights()
    }
    this.#put(this.keyTable, id, key)
    this.#nextKeyDueMs = null
  }

  /** Stores the role, or deletes it if `role` is null. */
  putRole(name: string, role: Role | null): void {
    this.#put(this.roleTable, name, role)
    this.#clearRights()
  }

  #put<T>(table: Table<ValueRow<T>>, key: string, value: T | null): void {
    const row = table.get(key)
    if (row !== undefined) table.remove(key, row)
    if (value !== null) table.insert(key, toRow(value))
    this.version = Symbol()
  }
}

function sortedValues<T>(table: Table<ValueRow<T>>, filter: (value: T) => boolean = () => true): T[] {
  const keys: string[] = []
  for (const [key, { value }] of table.rows()) if (filter(value)) keys.push(key)
  return keys.sort().map((key) => table.get(key)!.value)
}

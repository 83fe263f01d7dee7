/**
 * API keys and roles. Authentication is enabled once a key or a role exists. It cannot be disabled again, because no
 * command removes the last of them.
 */

import {
  type AccessKey,
  hasRole,
  principalsOf,
  Rights,
  type Role,
  ruleFields,
  rulesOfFields,
} from '@leasehold/protocol'
import { ROW_BYTES, roleBytes, textBytes } from './heap-bytes.js'
import type { Row } from './tables/dirty-rows.js'
import { type Codec, Table } from './tables/table.js'

/** Bounds the rights cache: certificates and JWTs can introduce any number of principals. */
const RIGHTS_CACHE_MAX = 20_000

interface ValueRow<T> extends Row {
  value: T
}
const toRow = <T>(value: T): ValueRow<T> => ({ saved: 0, change: -1, value })

const keyCodec: Codec<ValueRow<AccessKey>> = {
  name: 'accesskeys',
  keyOf: ({ value }) => value.id,
  bytesOf: ({ value }) => ROW_BYTES.accessKey + textBytes(value.principal) + textBytes(value.createdBy),
  encode: ({ value }) => [value.hash, value.principal, value.createdBy, value.createdMs],
  decode: (id, f) => toRow({ id, hash: f.text(), principal: f.text(), createdBy: f.text(), createdMs: f.int() }),
}

const roleCodec: Codec<ValueRow<Role>> = {
  name: 'roles',
  keyOf: ({ value }) => value.name,
  bytesOf: ({ value }) => roleBytes(value),
  encode: ({ value }) => [value.version, value.principals.join(' '), ...ruleFields(value.rules)],
  decode: (name, f) =>
    toRow({ name, version: f.int(), principals: principalsOf(f.text()), rules: rulesOfFields(f.rest()) }),
}

/** The read-only part of `Access`. */
export type AccessView = Pick<Access, 'enabled' | 'version' | 'key' | 'keys' | 'role' | 'roles' | 'rightsOf'>

export class Access {
  readonly keyTable = new Table(keyCodec)
  readonly roleTable = new Table(roleCodec)
  /**
   * Replaced on every change, and distinct in every machine instance, such as one loaded from a snapshot. A cached
   * authorization decision is valid while this stays the same.
   */
  version = Symbol()
  readonly #rights = new Map<string, Rights>()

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

  role(name: string): Role | null {
    return this.roleTable.get(name)?.value ?? null
  }

  /** Sorted by name. */
  roles(): readonly Role[] {
    return sortedValues(this.roleTable)
  }

  rightsOf(principal: string): Rights {
    let rights = this.#rights.get(principal)
    if (rights === undefined) {
      if (this.#rights.size >= RIGHTS_CACHE_MAX) this.#rights.clear()
      rights = new Rights(sortedValues(this.roleTable, (role) => hasRole(principal, role)))
      this.#rights.set(principal, rights)
    }
    return rights
  }

  /** Stores the key, or deletes it if `key` is null. */
  putKey(id: string, key: AccessKey | null): void {
    this.#put(this.keyTable, id, key)
  }

  /** Stores the role, or deletes it if `role` is null. */
  putRole(name: string, role: Role | null): void {
    this.#put(this.roleTable, name, role)
    this.#rights.clear()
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

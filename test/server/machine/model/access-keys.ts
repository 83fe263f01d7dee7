/** The reference model of the API key table. Only `admin` can manage access, and roles do not change. */
import { type AccessChange, type ErrorCode, keyIdOf, LIMITS } from '@leasehold/protocol'

interface ModelKey {
  readonly id: string
  readonly owner: string
  readonly ttlMs: number | undefined
  readonly endMs: number
  expired: boolean
}

export class KeyModel {
  readonly #keysMax: number
  /** Sorted by id. */
  #keys: ModelKey[] = []

  constructor(keysMax: number) {
    this.#keysMax = keysMax
  }

  rows(): unknown[] {
    return this.#keys.map(({ id, owner, ttlMs, endMs, expired }) => [id, owner, ttlMs && endMs, expired])
  }

  isDue(wallMs: number): boolean {
    return this.#keys.some((key) => isObsolete(key, wallMs))
  }

  /** Applies an entry with one change. */
  apply(change: AccessChange, wallMs: number): ErrorCode | 'OK' {
    this.#keys = this.#keys.filter((key) => !isObsolete(key, wallMs))
    for (const key of this.#keys) key.expired ||= wallMs >= key.endMs
    if (change.kind === 'keyRevoke') return this.#revoke(change.id)
    if (!('hash' in change)) throw new Error(`${change.kind} is not modeled`)
    const id = keyIdOf(change.hash)
    const { owner, ttlMs } = change.kind === 'keyCreate' ? change : { owner: 'admin', ttlMs: undefined }
    const same = this.#keys.find((key) => key.id === id)
    if (same !== undefined)
      return same.owner === owner && same.ttlMs === ttlMs && !same.expired ? 'OK' : 'ACCESS_CONFLICT'
    if (change.kind === 'keyCreate' && this.#keys.length >= this.#keysMax) {
      const [oldest] = this.#keys.filter(({ expired }) => expired).sort((a, b) => a.endMs - b.endMs)
      if (oldest === undefined) return 'LIMIT_REACHED'
      this.#keys = this.#keys.filter((key) => key !== oldest)
    }
    this.#keys.push({ id, owner, ttlMs, endMs: wallMs + (ttlMs ?? Number.POSITIVE_INFINITY), expired: false })
    this.#keys.sort((a, b) => (a.id < b.id ? -1 : 1))
    return 'OK'
  }

  #revoke(id: string): ErrorCode | 'OK' {
    const others = this.#keys.filter((key) => key.id !== id)
    if (others.length === this.#keys.length) return 'KEY_NOT_FOUND'
    if (!others.some(({ owner, ttlMs }) => owner === 'admin' && ttlMs === undefined)) return 'ACCESS_CONFLICT'
    this.#keys = others
    return 'OK'
  }
}

const isObsolete = ({ expired, endMs }: ModelKey, wallMs: number): boolean =>
  expired && wallMs >= endMs + LIMITS.expiredKeyRetentionMs

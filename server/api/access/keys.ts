/**
 * API keys: 256 random bits after a prefix that secret scanners can match. They are not passwords, so a plain SHA-256
 * needs no key stretching.
 */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'
import { type AccessKey, hasKeyExpired, KEY_LENGTH_MIN, keyIdOf } from '@leasehold/protocol'
import type { AccessView } from '../../machine/index.js'

export const newKey = (): string => `lh_${randomBytes(32).toString('base64url')}`

export const hashKey = (key: string): string => createHash('sha256').update(key).digest('hex')

/** The lookup time depends only on the hash, which reveals nothing about a key. The comparison is constant-time. */
export function findKey(access: AccessView, key: string): AccessKey | null {
  const hash = hashKey(key)
  const stored = access.key(keyIdOf(hash))
  if (stored === null || key.length < KEY_LENGTH_MIN) return null
  return timingSafeEqual(Buffer.from(stored.hash, 'hex'), Buffer.from(hash, 'hex')) ? stored : null
}

/** Returns why the key is no longer valid if it has expired, and otherwise null. */
export function keyExpiryReason(key: AccessKey | null, wallMs: number): string | null {
  if (key === null || !hasKeyExpired(key, wallMs)) return null
  return `the key expired at ${new Date(key.expiresMs!).toISOString()}: create another with "leasehold access key create"`
}

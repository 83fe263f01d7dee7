/** Bearer keys: 256 random bits behind a prefix that scanners for secrets can look for. They are no passwords, so nothing is stretched. */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'
import { type AccessKey, KEY_LENGTH_MIN, keyIdOf } from '@leasehold/protocol'
import type { AccessView } from '../machine/index.js'

export const newKey = (): string => `lh_${randomBytes(32).toString('base64url')}`

export const hashOf = (key: string): string => createHash('sha256').update(key).digest('hex')

/** The time of the look-up depends on the hash alone, from which nobody gets nearer to a key; the comparison takes constant time. */
export function findKey(access: AccessView, key: string): AccessKey | null {
  const hash = hashOf(key)
  const kept = access.key(keyIdOf(hash))
  if (kept === null || key.length < KEY_LENGTH_MIN) return null
  return timingSafeEqual(Buffer.from(kept.hash, 'hex'), Buffer.from(hash, 'hex')) ? kept : null
}

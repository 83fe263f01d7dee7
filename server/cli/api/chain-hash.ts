/** The history's hash function, for `ChainVerifier`. */
import { createHash } from 'node:crypto'
import type { ChainHash } from '@leasehold/protocol'

export const chainHash: ChainHash = (previousHash, event) =>
  createHash('sha256').update(Buffer.from(previousHash, 'hex')).update(event).digest('hex')

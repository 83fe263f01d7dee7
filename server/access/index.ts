/** Of the issuer its types alone: only a member that takes tokens loads their library. */
export { type FirstKey, type KeyFile, putFirstKey, readFirstKey } from './firstkey.js'
export { type Caller, Guard, type GuardOptions } from './guard.js'
export type { Issuer, IssuerWish } from './issuer.js'
export { hashOf, newKey } from './keys.js'
export { principalOfCertificate } from './principals.js'

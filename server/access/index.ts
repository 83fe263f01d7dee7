/** Of the issuer its types alone: only a member that takes tokens loads their library. */

export { Authenticator, type Caller, type GuardOptions } from './authenticator.js'
export { type FirstKey, type KeyFile, putFirstKey, readFirstKey } from './bootstrap-key.js'
export type { Issuer, IssuerOptions } from './issuer.js'
export { hashOf, newKey } from './keys.js'
export { principalOfCertificate } from './principals.js'

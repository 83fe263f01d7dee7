/** Authentication. `Issuer` is exported as a type only, so that `jose` is loaded only by members that accept JWTs. */

export { Authenticator, type Caller, type GuardOptions } from './authenticator.js'
export { type FirstKey, type KeyFile, putFirstKey, readFirstKey } from './bootstrap-key.js'
export type { Issuer, IssuerOptions } from './issuer.js'
export { hashOf, newKey } from './keys.js'
export { principalOfCertificate } from './principals.js'

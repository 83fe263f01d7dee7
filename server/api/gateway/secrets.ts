/** The shared secrets with which gateways authenticate. There may be two, so that one can be rotated. */
import { secretlessPath } from '@leasehold/protocol'
import { readPem, TlsFileError } from '../../net/tls/index.js'
import { GATEWAY_LIMITS as L } from './limits.js'

/** Not `Authorization`, because gateways forward the end user's. */
export const SECRET_HEADER = 'leasehold-gateway-secret'

/** Reads a file with one secret per line. Throws TlsFileError. */
export async function readSecrets(path: string): Promise<readonly string[]> {
  const secrets = (await readPem(path)).text.split(/\s*\n\s*/)
  const isValid = (secret: string) => secret.length >= L.secretLengthMin && /^[!-~]+$/.test(secret)
  if (secrets.length <= L.secretsMax && secrets.every(isValid)) return secrets
  throw new TlsFileError(
    `${secretlessPath(path)}: must contain one or two lines, each a secret of at least ${L.secretLengthMin} visible ASCII characters; create one with "openssl rand -hex 32"`,
  )
}

/** Compares in a time that depends only on lengths. `timingSafeEqual` would allocate a buffer for each request. */
export function matchesSecret(secrets: readonly string[], given: string): boolean {
  let matches = false
  for (const secret of secrets) {
    if (secret.length !== given.length) continue
    let difference = 0
    for (let at = 0; at < secret.length; at++) difference |= secret.charCodeAt(at) ^ given.charCodeAt(at)
    if (difference === 0) matches = true
  }
  return matches
}

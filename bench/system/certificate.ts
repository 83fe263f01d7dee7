/** Creates a temporary self-signed certificate for loopback servers, using openssl. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'

export interface Certificate {
  /** Path of the certificate, which is also its own CA. */
  readonly cert: string
  readonly key: string
}

/** Returns null if openssl is missing or fails. */
export function createCertificate(folder: string): Certificate | null {
  const [cert, key] = [join(folder, 'cert.pem'), join(folder, 'key.pem')]
  const { status } = spawnSync('openssl', [
    ...['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '2'],
    ...['-subj', '/CN=leasehold-bench', '-addext', 'subjectAltName=IP:127.0.0.1', '-keyout', key, '-out', cert],
  ])
  return status === 0 ? { cert, key } : null
}

/** A certificate for servers on loopback, and its key, made by openssl for one run. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'

export interface Certificate {
  /** Paths. It is its own authority. */
  readonly cert: string
  readonly key: string
}

/** Null where there is no openssl that makes one. */
export function certificateIn(folder: string): Certificate | null {
  const [cert, key] = [join(folder, 'cert.pem'), join(folder, 'key.pem')]
  const { status } = spawnSync('openssl', [
    ...['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '2'],
    ...['-subj', '/CN=leasehold-bench', '-addext', 'subjectAltName=IP:127.0.0.1', '-keyout', key, '-out', cert],
  ])
  return status === 0 ? { cert, key } : null
}

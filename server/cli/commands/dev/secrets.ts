/**
 * Generates the certificates and admin key of `dev --secure`. The CA's private key is never saved, so no further
 * certificates can be issued.
 */
import { X509Certificate } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { newKey } from '../../../access/keys.js'
import { CertificateAuthority } from '../../../tls/certificate-authority.js'
import { CliError, EXIT } from '../../framework/command.js'
import type { SecretFiles } from './plan.js'

const DAY_MS = 86_400_000
const VALIDITY_MS = 365 * DAY_MS
const RENEW_MS = 30 * DAY_MS

/** Creates missing files, and replaces certificates that expire soon. Throws CliError. */
export function ensureSecrets(files: SecretFiles, members: readonly string[]): void {
  const write = (path: string, text: string) => writeFileSync(path, text, { mode: 0o600, flush: true })
  try {
    mkdirSync(dirname(files.ca), { recursive: true, mode: 0o700 })
    if (!existsSync(files.admin)) write(files.admin, `${newKey()}\n`)
    if (Object.values(files).every(existsSync) && expiryMs(files.ca) > Date.now() + RENEW_MS) return
    // The CA file is removed first and written last, so an interrupted run is redone from scratch.
    rmSync(files.ca, { force: true })
    const toMs = Date.now() + VALIDITY_MS
    const authority = new CertificateAuthority('leasehold dev', { toMs })
    const server = authority.issue('members', { names: [...members, 'localhost'], toMs })
    const client = authority.issue('client', { uses: ['client'], toMs })
    write(files.cert, server.cert)
    write(files.key, server.key)
    write(files.clientCert, client.cert)
    write(files.clientKey, client.key)
    write(files.ca, authority.cert)
  } catch (error) {
    throw new CliError(EXIT.rejected, `${dirname(files.ca)}: ${(error as Error).message}`)
  }
}

const expiryMs = (path: string): number => Date.parse(new X509Certificate(readFileSync(path)).validTo)

/**
 * The CLI's TLS files. They get the same validation as a server's, so a bad file is reported before anything is sent.
 */
import { resolve } from 'node:path'
import { trustStoreOf, UNKNOWN_CA_CODES } from '@leasehold/protocol'
import type { Authorities, Identity } from '../../net/tls/index.js'
import { CliError, EXIT } from '../framework/command.js'

/** File paths, and the name to verify instead of each URL's host. */
export interface ClientTls {
  readonly servername?: string | undefined
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
}

export interface TlsPem {
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
}

/**
 * Returns a function that rereads the files for each request, so that a long command such as `watch` picks up renewed
 * certificates. The function throws CliError for a bad file only if it has no good version of that file yet.
 */
export function tlsReader({ ca, cert, key }: ClientTls): () => Promise<TlsPem> {
  let authorities: Authorities | undefined
  let identity: Identity | undefined
  return async () => {
    if ((ca ?? cert ?? key) === undefined) return {}
    checkKeyPair({ cert, key })
    // Most commands use no TLS, and start faster without this module.
    const { certificateReader, readPem, TlsFileError } = await import('../../net/tls/index.js')
    const reread = async <T>(previous: T | undefined, read: () => Promise<T>): Promise<T> => {
      try {
        return await read()
      } catch (error) {
        if (!(error instanceof TlsFileError)) throw error
        if (previous === undefined) throw new CliError(EXIT.usage, error.message)
        return previous
      }
    }
    const nowMs = Date.now()
    if (ca !== undefined)
      authorities = await reread(authorities, async () =>
        certificateReader.authorities(await readPem(ca), nowMs, authorities),
      )
    if (cert !== undefined && key !== undefined) {
      const check = { uses: ['client'], nowMs, authorities, previous: identity } as const
      identity = await reread(identity, async () =>
        certificateReader.identity(await readPem(cert), await readPem(key), check),
      )
    }
    return { ...(authorities && { ca: trustStoreOf(authorities, nowMs) }), ...identity?.pem }
  }
}

/** Throws CliError if only one of the certificate and its key is given. */
export function checkKeyPair({ cert, key }: ClientTls): void {
  if ((cert === undefined) !== (key === undefined))
    throw new CliError(EXIT.usage, '--cert and --cert-key must be given together')
}

/** Environment variables that pass the settings to a child process. Paths are absolute: it may change directory. */
export function tlsEnvironment({ ca, cert, key, servername }: ClientTls): Readonly<Record<string, string>> {
  return {
    ...(ca !== undefined && { LEASEHOLD_CA: resolve(ca) }),
    ...(cert !== undefined && { LEASEHOLD_CERT: resolve(cert) }),
    ...(key !== undefined && { LEASEHOLD_CERT_KEY: resolve(key) }),
    ...(servername !== undefined && { LEASEHOLD_TLS_SERVER_NAME: servername }),
  }
}

/** Describes a TLS failure. Returns null if the error is not about TLS. */
export function describeTlsFailure(url: string, { code, message }: NodeJS.ErrnoException): string | null {
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return `${url} presented a certificate for other names: pass one of them with --tls-server-name (${message})`
  if (code === 'CERT_HAS_EXPIRED') return `the certificate of ${url} has expired`
  if (code === 'CERT_NOT_YET_VALID') return `the certificate of ${url} is not valid yet`
  if (UNKNOWN_CA_CODES.has(code))
    return `the certificate of ${url} was issued by an unknown CA: pass the CA certificate with --ca or LEASEHOLD_CA`
  if (message.includes('wrong version number') || message.includes('packet length too long'))
    return `${url} does not speak TLS: use http:// instead of https://`
  return null
}

/** The certificates with which a command asks. Judged as a server judges its own, so that a wrong one is told before anything is sent. */
import { resolve } from 'node:path'
import { trustStoreOf } from '@leasehold/protocol'
import type { Authorities, Identity } from '../../tls/index.js'
import { CliError, EXIT } from '../framework/command.js'

/** Paths. */
export interface TlsFiles {
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
}

export interface TlsTexts {
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
}

/**
 * Returns a function that reads the files for one request, so that a long command such as `watch` follows their renewal.
 * It throws CliError for a bad file only if it has no good version of that file yet.
 */
export function tlsReader({ ca, cert, key }: TlsFiles): () => Promise<TlsTexts> {
  let authorities: Authorities | undefined
  let identity: Identity | undefined
  return async () => {
    if ((ca ?? cert ?? key) === undefined) return {}
    if ((cert === undefined) !== (key === undefined))
      throw new CliError(EXIT.usage, '--cert and --cert-key belong together: a certificate, and its key')
    // Most commands use no TLS, and start faster without this module.
    const { certificateReader, readPem, TlsFault } = await import('../../tls/index.js')
    const reread = async <T>(previous: T | undefined, read: () => Promise<T>): Promise<T> => {
      try {
        return await read()
      } catch (error) {
        if (!(error instanceof TlsFault)) throw error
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

/** The same for what is started from here, in whatever folder it works. */
export function tlsEnvironment({ ca, cert, key }: TlsFiles): Readonly<Record<string, string>> {
  return {
    ...(ca !== undefined && { LEASEHOLD_CA: resolve(ca) }),
    ...(cert !== undefined && { LEASEHOLD_CERT: resolve(cert) }),
    ...(key !== undefined && { LEASEHOLD_CERT_KEY: resolve(key) }),
  }
}

/** What is wrong between the two ends, where it is about certificates; null where it is about something else. */
export function tlsFailure(url: string, { code, message }: NodeJS.ErrnoException): string | null {
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') return `${url} shows a certificate for other names: ${message}`
  if (code === 'CERT_HAS_EXPIRED') return `the certificate of ${url} has expired`
  if (code === 'CERT_NOT_YET_VALID') return `the certificate of ${url} is not valid yet`
  if (code !== undefined && UNKNOWN.has(code))
    return `the certificate of ${url} is of an authority that is not known here: name its file with --ca or LEASEHOLD_CA`
  if (message.includes('wrong version number') || message.includes('packet length too long'))
    return `${url} does not speak TLS: say http:// instead of https://`
  return null
}

const UNKNOWN: ReadonlySet<string> = new Set([
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'SELF_SIGNED_CERT_IN_CHAIN',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'CERT_SIGNATURE_FAILURE',
])

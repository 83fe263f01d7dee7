/**
 * Whom a client trusts, and what it shows of itself, over TLS. Files are read again when a connection is made; what was good before stays in use.
 * Never reads anything between connections.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createSecureContext } from 'node:tls'
import { asciiOfFile, secretlessPath } from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { LeaseholdError } from './errors.js'
import type { TlsOptions } from './types.js'

/** Files are not read more often than this, however many connections are tried. */
const LOOK_MS = 1_000
/** One context for all clients of a process that have the same: it takes more memory than a client. */
const contexts = new LRUCache<string, SecureContext>({ max: 8 })

/** Node's own, without its name: programs that have no types of Node compile as well. */
export type SecureContext = object

export class Trust {
  readonly #options: TlsOptions
  readonly #warn: (detail: string) => void
  readonly #nowMs: () => number
  #context: SecureContext
  #lookedMs: number
  #warned = ''

  /** Throws INVALID_ARGUMENT, which names the file. */
  constructor(options: TlsOptions, warn: (detail: string) => void, nowMs: () => number) {
    this.#options = options
    this.#warn = warn
    this.#nowMs = nowMs
    this.#context = contextOf(options)
    this.#lookedMs = nowMs()
  }

  /** For a connection that is made now. */
  get context(): SecureContext {
    if (this.#nowMs() - this.#lookedMs < LOOK_MS) return this.#context
    this.#lookedMs = this.#nowMs()
    try {
      this.#context = contextOf(this.#options)
      this.#warned = ''
    } catch (error) {
      const { message } = error as Error
      if (message !== this.#warned) this.#warn(`${message}; what was read before stays in use`)
      this.#warned = message
    }
    return this.#context
  }
}

function contextOf(options: TlsOptions): SecureContext {
  const texts = { ca: read(options, 'ca'), cert: read(options, 'cert'), key: read(options, 'key') }
  const name = JSON.stringify(texts)
  const known = contexts.get(name)
  if (known !== undefined) return known
  const { ca, cert, key } = texts
  if (ca !== undefined) checkAuthorities(titleOf(options, 'ca'), ca)
  if (cert !== undefined) {
    // What stands behind it leads to its authority.
    const [own] = certificatesOf(titleOf(options, 'cert'), cert)
    checkTime(titleOf(options, 'cert'), [own!])
  }
  let made: SecureContext
  try {
    made = createSecureContext({ ...(ca !== undefined && { ca }), ...(cert !== undefined && { cert, key }) })
  } catch (error) {
    throw wrong(`${titleOf(options, 'key')}: ${whyNoKey(key ?? '', error as NodeJS.ErrnoException)}`)
  }
  // TLS itself passes over a key of another kind, and then shows nothing.
  if (cert !== undefined && !new X509Certificate(cert).checkPrivateKey(createPrivateKey(key!)))
    throw wrong(`${titleOf(options, 'key')}: does not fit the certificate`)
  contexts.set(name, made)
  return made
}

const isPem = (value: string): boolean => value.includes('-----BEGIN ')

/** How people find it: by its path, where it has one. */
function titleOf(options: TlsOptions, name: keyof TlsOptions): string {
  const value = options[name] ?? ''
  return typeof value !== 'string' || isPem(value) ? `tls.${name}` : `tls.${name} ${secretlessPath(value)}`
}

function read(options: TlsOptions, name: keyof TlsOptions): string | undefined {
  const value = options[name]
  if (value instanceof Uint8Array) return asciiOfFile(Buffer.from(value).toString('latin1'))
  if (value === undefined || isPem(value)) return value
  try {
    return asciiOfFile(readFileSync(value, 'latin1'))
  } catch (error) {
    throw wrong(`${titleOf(options, name)}: cannot be read (${(error as NodeJS.ErrnoException).code})`)
  }
}

/** Node passes over authorities that it cannot read, and then trusts nobody. */
function certificatesOf(title: string, text: string): X509Certificate[] {
  const blocks = text.split(/(?=-----BEGIN )/).filter(isPem)
  try {
    if (blocks.length > 0) return blocks.map((block) => new X509Certificate(block))
  } catch {
    // Told below.
  }
  throw wrong(`${title}: holds no certificates in PEM form, or not the whole of them`)
}

function checkAuthorities(title: string, text: string): void {
  const certificates = certificatesOf(title, text)
  checkTime(title, certificates)
  if (!certificates.some(({ subject, issuer }) => subject === issuer))
    throw wrong(`${title}: holds no root: add the authority at the top of the chain`)
}

/** One of them has to be good today. */
function checkTime(title: string, certificates: readonly X509Certificate[]): void {
  const isOver = ({ validTo }: X509Certificate) => Date.parse(validTo) < Date.now()
  const isGood = (one: X509Certificate) => !isOver(one) && Date.parse(one.validFrom) <= Date.now()
  if (certificates.some(isGood)) return
  const { validFrom, validTo } = certificates[0]!
  throw wrong(`${title}: ${isOver(certificates[0]!) ? `expired at ${validTo}` : `is not valid before ${validFrom}`}`)
}

function whyNoKey(key: string, { code, message }: NodeJS.ErrnoException): string {
  if (code === 'ERR_OSSL_X509_KEY_VALUES_MISMATCH') return 'does not fit the certificate'
  if (key.includes('ENCRYPTED')) return 'is encrypted, and there is no passphrase: write it without one (openssl pkey)'
  return `cannot be used: it is damaged, or no private key (${message})`
}

function wrong(detail: string): LeaseholdError {
  return new LeaseholdError('INVALID_ARGUMENT', detail, { executed: 'no' })
}

const UNKNOWN: ReadonlySet<unknown> = new Set([
  ...['DEPTH_ZERO_SELF_SIGNED_CERT', 'SELF_SIGNED_CERT_IN_CHAIN', 'UNABLE_TO_VERIFY_LEAF_SIGNATURE'],
  ...['UNABLE_TO_GET_ISSUER_CERT', 'UNABLE_TO_GET_ISSUER_CERT_LOCALLY', 'CERT_SIGNATURE_FAILURE'],
])

/** Why a connection failed, where the words of TLS do not say what to do; null where they do, or it is about something else. */
export function distrust(error: Error): string | null {
  const { code, message } = error as NodeJS.ErrnoException
  if (UNKNOWN.has(code))
    return `the member's certificate is of an authority that is not known here: name it in tls.ca (${message})`
  return code === 'EPROTO' && /wrong version|too long/.test(message) ? 'the member speaks no TLS: say http://' : null
}

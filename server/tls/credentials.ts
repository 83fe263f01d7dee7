/**
 * A certificate, its key and the authorities that others are judged by, as files that change while they are in use: a folder is swapped, an
 * editor writes them again. What was good stays in use until something good takes its place. The authorities are taken by themselves, so that
 * one that was removed is gone also where the certificate is yet to follow.
 */
import { readFile } from 'node:fs/promises'
import { asciiOfFile, secretlessPath } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../ports/index.js'
import { Lasting } from './lasting.js'
import { type Authorities, authoritiesOf, type Identity, identityOf, type PemFile, TlsFault, type Use } from './pem.js'
import { lacksAny } from './trust.js'

export interface TlsPaths {
  readonly cert: string
  readonly key: string
  /** Left out: nobody is asked for a certificate. */
  readonly ca?: string
}

export interface CredentialsOptions {
  readonly paths: TlsPaths
  readonly uses: readonly Use[]
  readonly clock: Clock
  readonly telemetry: Telemetry
  /** Throws TlsFault for what is sound, and yet of no use here. */
  readonly check?: (identity: Identity, authorities: Authorities | null) => void
  /** Between two looks at the files. */
  readonly everyMs?: number
}

const EVERY_MS = 5_000
/** A warning comes with so much of its time left, as a share: by then whoever renews certificates has long done so. */
const LATE_SHARE = 0.1

/** `removed`: an authority that others may rest on is gone. */
export type Changed = (removed: boolean) => void

export class Credentials {
  readonly #options: CredentialsOptions
  readonly #listeners = new Set<Changed>()
  readonly #stop: () => void
  #identity: Identity
  #authorities: Authorities | null
  #looking = false
  readonly #faults = new Lasting()
  #warned: Identity | null = null

  /** Throws TlsFault. */
  static async read(options: CredentialsOptions): Promise<Credentials> {
    const { paths } = options
    const identity = await readIdentity(options)
    const authorities = paths.ca === undefined ? null : await readAuthorities(options, paths.ca)
    options.check?.(identity, authorities)
    return new Credentials(options, identity, authorities)
  }

  private constructor(options: CredentialsOptions, identity: Identity, authorities: Authorities | null) {
    this.#options = options
    this.#identity = identity
    this.#authorities = authorities
    this.#stop = options.clock.every(options.everyMs ?? EVERY_MS, () => void this.look())
    this.#watchEnd()
  }

  get identity(): Identity {
    return this.#identity
  }

  get authorities(): Authorities | null {
    return this.#authorities
  }

  /** For contexts and servers of Node. */
  get context(): { readonly cert: string; readonly key: string; readonly ca?: string } {
    const { cert, key } = this.#identity
    return { cert: cert.text, key: key.text, ...(this.#authorities !== null && { ca: this.#authorities.file.text }) }
  }

  /** Calls `changed` after each change. Returns a function that ends it. */
  listen(changed: Changed): () => void {
    this.#listeners.add(changed)
    return () => void this.#listeners.delete(changed)
  }

  /** The files are not looked at any more. */
  close(): void {
    this.#stop()
    this.#listeners.clear()
  }

  /** Reads the files, and takes what is new and good. Never rejects. */
  async look(): Promise<void> {
    if (this.#looking) return
    this.#looking = true
    const faults: string[] = []
    const sound = async <T>(read: () => Promise<T>): Promise<T | null> => {
      try {
        return await read()
      } catch (error) {
        if (!(error instanceof TlsFault)) throw error
        faults.push(error.message)
        return null
      }
    }
    try {
      const removed = await this.#lookAtAuthorities(sound)
      const renewed = await sound(() => this.#lookAtIdentity())
      // The authorities may have changed without it.
      await sound(async () => this.#options.check?.(this.#identity, this.#authorities))
      if (removed !== null || renewed === true) for (const listener of this.#listeners) listener(removed === true)
      this.#complain(faults.join('; '))
      this.#watchEnd()
    } finally {
      this.#looking = false
    }
  }

  /** Null where nothing has changed. */
  async #lookAtAuthorities(sound: <T>(read: () => Promise<T>) => Promise<T | null>): Promise<boolean | null> {
    const before = this.#authorities
    if (before === null) return null
    const now = await sound(() => readAuthorities(this.#options, before.file.path, before))
    if (now === null || now === before) return null
    this.#authorities = now
    const removed = lacksAny(now.certificates, before.certificates)
    this.#options.telemetry.log('info', 'authorities read', { file: now.file.path, removed })
    return removed
  }

  async #lookAtIdentity(): Promise<boolean> {
    const before = this.#identity
    const now = await readIdentity(this.#options, before)
    if (now === before) return false
    this.#options.check?.(now, this.#authorities)
    this.#identity = now
    const [{ validTo, serialNumber }] = now.chain
    this.#options.telemetry.log('info', 'certificate read', { file: now.cert.path, serialNumber, validTo })
    return true
  }

  #complain(reason: string): void {
    if (this.#faults.isNews(reason))
      this.#options.telemetry.log('warn', 'certificate files refused', { reason, goesOn: true })
  }

  /** Says once of each certificate that nobody has renewed it. */
  #watchEnd(): void {
    const [{ validFrom, validTo }] = this.#identity.chain
    const [fromMs, toMs] = [Date.parse(validFrom), Date.parse(validTo)]
    if (this.#warned === this.#identity || this.#options.clock.wallMs() < toMs - (toMs - fromMs) * LATE_SHARE) return
    this.#warned = this.#identity
    this.#options.telemetry.log('warn', 'certificate ends soon', { file: this.#identity.cert.path, validTo })
  }
}

/** `before`, where it still is the same. */
async function readIdentity({ paths, uses, clock }: CredentialsOptions, before?: Identity): Promise<Identity> {
  const [cert, key] = await Promise.all([readPem(paths.cert), readPem(paths.key)])
  if (before !== undefined && cert.text === before.cert.text && key.text === before.key.text) return before
  return identityOf(cert, key, uses, clock.wallMs())
}

async function readAuthorities(
  { clock }: CredentialsOptions,
  path: string,
  before?: Authorities,
): Promise<Authorities> {
  const file = await readPem(path)
  if (before !== undefined && file.text === before.file.text) return before
  return authoritiesOf(file, clock.wallMs())
}

const UNREADABLE: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such file',
  EACCES: "may not be read by this server's user",
  EISDIR: 'is a folder, not a file',
}

/** Throws TlsFault. */
export async function readPem(path: string): Promise<PemFile> {
  try {
    return { path, text: asciiOfFile(await readFile(path, 'latin1')) }
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    throw new TlsFault(`${secretlessPath(path)}: ${UNREADABLE[code] ?? `cannot be read (${code})`}`)
  }
}

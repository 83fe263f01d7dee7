/**
 * An issuer's current public keys, from a file or from the network. They are refreshed periodically, and fetched keys
 * also on demand. The last valid keys stay in use for as long as refreshes fail. At most one refresh is in flight.
 */
import type { Clock, Telemetry } from '../ports/index.js'
import { CertificateNotices, ErrorDebounce, type PemFile, readPem } from '../tls/index.js'
import { type IssuerKey, parseIssuerKeys } from './issuer-keys.js'
import { type IssuerOptions, isFetched } from './issuer-options.js'
import { fetchKeySet, readFetchCredentials } from './key-fetch.js'
import { ACCESS_LIMITS } from './limits.js'

export class KeySet {
  /** Empty until the first successful fetch, and never after it. */
  keys: readonly IssuerKey[] = []
  /** Whether the latest refresh failed. */
  failing = false
  readonly isFetched: boolean
  readonly #options: IssuerOptions
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #onRefresh: () => void
  readonly #errors = new ErrorDebounce()
  #text: string | null = null
  #startedMs = Number.NEGATIVE_INFINITY
  #reportedMs = 0
  #inFlight: Promise<void> | null = null
  /** The on-demand refresh that has not started yet. */
  #requested: Promise<void> | null = null
  #waiting = 0
  #fetch: AbortController | null = null
  #stopTimer = (): void => {}
  #closed = false

  constructor(options: IssuerOptions, clock: Clock, telemetry: Telemetry, onRefresh: () => void) {
    this.isFetched = isFetched(options.keys)
    this.#options = options
    this.#clock = clock
    this.#telemetry = telemetry
    this.#onRefresh = onRefresh
  }

  /** Throws TlsFileError if a local file is unusable. Does not wait for the network. */
  async start(): Promise<void> {
    if (this.isFetched) {
      await readFetchCredentials(this.#options, this.#clock, new CertificateNotices(this.#telemetry))
      void this.refresh()
    } else this.#use(await readPem(this.#options.keys))
    this.#stopTimer = this.#clock.every(ACCESS_LIMITS.issuerReloadMs, () => {
      const due = this.#clock.monotonicMs() - this.#startedMs >= ACCESS_LIMITS.issuerRefetchMs
      if (due || this.failing || !this.isFetched) void this.refresh()
    })
  }

  close(): void {
    this.#closed = true
    this.#stopTimer()
    this.#fetch?.abort()
  }

  /** Starts a refresh, or joins the one in flight. Never rejects. */
  refresh(): Promise<void> {
    this.#inFlight ??= this.#refresh().finally(() => {
      this.#inFlight = null
    })
    return this.#inFlight
  }

  /**
   * For a JWT that no key verifies. Resolves to true once a new key `isWanted`, or after a successful fetch that
   * began after this call: an earlier one may predate the JWT's key. Callers wait out the cooldown instead of being
   * rejected, so that forged JWTs cannot use up the fetch that a genuine one needs. They do not wait for a failing
   * issuer, since another member may have the key.
   */
  async refreshOnDemand(isWanted: (key: IssuerKey) => boolean): Promise<boolean> {
    if (this.failing || this.#waiting >= ACCESS_LIMITS.issuerWaitersMax) {
      void this.#request()
      return false
    }
    const before = new Set(this.keys.map(({ fingerprint }) => fingerprint))
    this.#waiting++
    await this.#inFlight
    const arrived = this.keys.some((key) => isWanted(key) && !before.has(key.fingerprint))
    if (!arrived && !this.failing) await this.#request()
    this.#waiting--
    return !this.failing && !this.#closed
  }

  #request(): Promise<void> {
    this.#requested ??= (async () => {
      await this.#inFlight
      const waitMs = this.#startedMs + ACCESS_LIMITS.issuerCooldownMs - this.#clock.monotonicMs()
      if (waitMs > 0) await new Promise<void>((resolve) => this.#clock.after(waitMs, resolve))
      await this.#inFlight
      this.#requested = null
      await this.refresh()
    })()
    return this.#requested
  }

  async #refresh(): Promise<void> {
    if (this.#closed) return
    this.#startedMs = this.#clock.monotonicMs()
    const { issuer } = this.#options
    let reason = ''
    try {
      const file = await this.#read()
      if (this.#use(file) || (this.failing && this.isFetched))
        this.#telemetry.log('info', 'issuer keys read', { issuer, file: file.path, keys: this.keys.length })
    } catch (error) {
      reason = (error as Error).message
    }
    if (this.#closed) return
    if (this.#shouldReport(reason))
      this.#telemetry.log('warn', 'issuer keys refused', { issuer, reason, keys: this.keys.length, goesOn: true })
    this.failing = reason !== ''
    this.#onRefresh()
  }

  /** A network error may read differently each time, so it is reported at once, and then at intervals. */
  #shouldReport(reason: string): boolean {
    if (!this.isFetched) return this.#errors.shouldReport(reason)
    if (reason === '' || (this.failing && this.#startedMs - this.#reportedMs < ACCESS_LIMITS.issuerRefetchMs))
      return false
    this.#reportedMs = this.#startedMs
    return true
  }

  #read(): Promise<PemFile> {
    if (!this.isFetched) return readPem(this.#options.keys)
    const fetch = new AbortController()
    this.#fetch = fetch
    const timeoutMs = ACCESS_LIMITS.issuerFetchTimeoutMs
    const cancel = this.#clock.after(timeoutMs, () => fetch.abort(new Error(`timed out after ${timeoutMs} ms`)))
    return fetchKeySet(this.#options, this.#clock, fetch.signal).finally(cancel)
  }

  /** Returns whether the text has changed. Throws TlsFileError. */
  #use(file: PemFile): boolean {
    if (file.text === this.#text) return false
    this.keys = parseIssuerKeys(file)
    this.#text = file.text
    return true
  }
}

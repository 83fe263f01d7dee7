/** A member that serves clients over TLS, with certificate files that a test can replace. */
import { type RequestOptions, request } from 'node:https'
import { Credentials, type HandshakeLimits, TlsClientPort, type TlsPaths } from '@leasehold/server/tls'
import type { Test } from 'tap'
import { CertificateAuthority, type IssuedCertificate } from '#server/net/tls/certificate-authority.js'
import { CertificateFiles } from '../../../../support/certificate-files.js'
import { type Served, serve } from '../../../../support/member.js'
import { RecordingTelemetry, realClock } from '../../../../support/real.js'

/** Effectively disables periodic reloading: tests trigger it themselves. */
const NEVER_MS = 3_600_000

export interface TextResponse {
  readonly status: number | undefined
  readonly text: string
}

export class TlsFixture {
  /** The CA that issues the member's certificate. */
  readonly authority = new CertificateAuthority('members')
  readonly telemetry = new RecordingTelemetry()
  readonly #files: CertificateFiles
  #own = this.authority.issue('member')
  #clients: readonly CertificateAuthority[]
  credentials!: Credentials
  served!: Served

  /** If `clients` is not empty, clients need a certificate from one of these CAs. */
  static async open(
    t: Test,
    clients: readonly CertificateAuthority[] = [],
    limits?: HandshakeLimits,
  ): Promise<TlsFixture> {
    const fixture = new TlsFixture(t, clients)
    const { ca, ...own } = fixture.#write()
    const watching = { clock: realClock, telemetry: fixture.telemetry, reloadMs: NEVER_MS }
    const paths: TlsPaths = clients.length > 0 ? { ...own, ca } : own
    fixture.credentials = await Credentials.read({ paths, uses: ['server'], ...watching })
    fixture.served = await serve({ port: new TlsClientPort(fixture.credentials, realClock, limits) })
    t.teardown(async () => {
      fixture.credentials.close()
      await fixture.served.close()
    })
    return fixture
  }

  private constructor(t: Test, clients: readonly CertificateAuthority[]) {
    this.#files = new CertificateFiles(t)
    this.#clients = clients
  }

  /** Replaces the member's certificate on disk. */
  write(own: IssuedCertificate): void {
    this.#own = own
    this.#write()
  }

  trust(clients: readonly CertificateAuthority[]): void {
    this.#clients = clients
    this.#write()
  }

  get url(): string {
    return `https://127.0.0.1:${this.served.port}`
  }

  /** Log events about certificates. */
  get logs(): readonly unknown[] {
    return this.telemetry.logs.map(({ event, fields }) => [event, fields])
  }

  get(path: string, options: RequestOptions = {}): Promise<TextResponse> {
    return new Promise((resolve, reject) => {
      const requestOptions = { ca: this.authority.cert, agent: false, ...options }
      const outgoing = request(new URL(path, this.url), requestOptions, (response) => {
        let text = ''
        response.setEncoding('utf8').on('data', (chunk) => {
          text += chunk
        })
        response.on('end', () => resolve({ status: response.statusCode, text }))
      })
      outgoing.on('error', reject).end()
    })
  }

  #write() {
    return this.#files.write('own', this.#own, this.#clients)
  }
}

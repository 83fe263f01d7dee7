/** A member whose clients come in over TLS, with certificates in files that a test may change. */
import { type RequestOptions, request } from 'node:https'
import { ClientPort, Credentials, type TlsPaths } from '@leasehold/server/tls'
import type { Test } from 'tap'
import { Authority, type Made } from '#server/tls/certificate-authority.js'
import { CertificateFiles } from '../../support/certificate-files.js'
import { type Served, serve } from '../../support/member.js'
import { Remembered, realClock } from '../../support/real.js'

/** Looked at by the tests themselves. */
const NEVER_MS = 3_600_000

export interface Answer {
  readonly status: number | undefined
  readonly text: string
}

export class TlsWorld {
  /** Of the members. */
  readonly authority = new Authority('members')
  readonly telemetry = new Remembered()
  readonly #files: CertificateFiles
  #own = this.authority.issue('member')
  #clients: readonly Authority[]
  credentials!: Credentials
  served!: Served

  /** With `clients`, these need a certificate of one of those. */
  static async open(t: Test, clients: readonly Authority[] = []): Promise<TlsWorld> {
    const world = new TlsWorld(t, clients)
    const { ca, ...own } = world.#write()
    const watching = { clock: realClock, telemetry: world.telemetry, everyMs: NEVER_MS }
    const paths: TlsPaths = clients.length > 0 ? { ...own, ca } : own
    world.credentials = await Credentials.read({ paths, uses: ['server'], ...watching })
    world.served = await serve({ port: new ClientPort(world.credentials, realClock) })
    t.teardown(async () => {
      world.credentials.close()
      await world.served.close()
    })
    return world
  }

  private constructor(t: Test, clients: readonly Authority[]) {
    this.#files = new CertificateFiles(t)
    this.#clients = clients
  }

  /** The member's own. */
  write(own: Made): void {
    this.#own = own
    this.#write()
  }

  trust(clients: readonly Authority[]): void {
    this.#clients = clients
    this.#write()
  }

  get url(): string {
    return `https://127.0.0.1:${this.served.port}`
  }

  /** What the log said of certificates. */
  get said(): readonly unknown[] {
    return this.telemetry.logs.map(({ event, fields }) => [event, fields])
  }

  ask(path: string, options: RequestOptions = {}): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const wish = { ca: this.authority.cert, agent: false, ...options }
      const asked = request(new URL(path, this.url), wish, (response) => {
        let text = ''
        response.setEncoding('utf8').on('data', (chunk) => {
          text += chunk
        })
        response.on('end', () => resolve({ status: response.statusCode, text }))
      })
      asked.on('error', reject).end()
    })
  }

  #write() {
    return this.#files.write('own', this.#own, this.#clients)
  }
}

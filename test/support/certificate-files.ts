/** Writes certificates to a temporary directory that is removed when the test ends. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Test } from 'tap'
import type { CertificateAuthority, IssuedCertificate } from '#server/tls/certificate-authority.js'

export class CertificateFiles {
  readonly #folder = mkdtempSync(join(tmpdir(), 'leasehold-tls-'))

  constructor(t: Test) {
    t.teardown(() => rmSync(this.#folder, { recursive: true, force: true }))
  }

  /** Writes or overwrites the certificate, key and CA bundle for `name`, and returns their paths. */
  write(
    name: string,
    { cert, key }: IssuedCertificate,
    authorities: readonly CertificateAuthority[],
  ): { cert: string; key: string; ca: string } {
    const paths = { cert: this.path(`${name}.crt`), key: this.path(`${name}.key`), ca: this.path(`${name}.ca.crt`) }
    writeFileSync(paths.cert, cert)
    writeFileSync(paths.key, key)
    writeFileSync(paths.ca, authorities.map((one) => one.cert).join(''))
    return paths
  }

  path(name: string): string {
    return join(this.#folder, name)
  }
}

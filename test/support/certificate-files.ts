/** Writes certificates to a temporary directory that is removed when the test ends. */
import { existsSync, mkdtempSync, readlinkSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Test } from 'tap'
import type { CertificateAuthority, IssuedCertificate } from '#server/net/tls/certificate-authority.js'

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

  /** Writes the files as the kubelet updates a Secret volume: to a new directory, then one atomic symlink swap. */
  mount({ cert, key }: IssuedCertificate, authority: CertificateAuthority): { cert: string; key: string; ca: string } {
    const version = mkdtempSync(this.path('..version-'))
    const old = existsSync(this.path('..data')) ? readlinkSync(this.path('..data')) : null
    for (const [name, text] of Object.entries({ 'tls.crt': cert, 'tls.key': key, 'ca.crt': authority.cert })) {
      writeFileSync(join(version, name), text)
      if (old === null) symlinkSync(join('..data', name), this.path(name))
    }
    symlinkSync(version, this.path('..data_tmp'))
    renameSync(this.path('..data_tmp'), this.path('..data'))
    if (old !== null) rmSync(old, { recursive: true })
    return { cert: this.path('tls.crt'), key: this.path('tls.key'), ca: this.path('ca.crt') }
  }

  path(name: string): string {
    return join(this.#folder, name)
  }
}

/** Each problem with a certificate, key or CA yields a clear error that names the file. */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { type Certificate, CertificateReader, titleOf } from '@leasehold/protocol'
import { certificateReader, dnsNamesOf, TlsFileError } from '@leasehold/server/tls'
import { CertificateAuthority, type IssuedCertificate } from '#server/net/tls/certificate-authority.js'
import t from '#tap'

const HOUR_MS = 3_600_000
const authority = new CertificateAuthority('authority')
const own = authority.issue('n1', { names: ['n1', 'n1.example'] })

const readIdentity = ({ cert, key }: IssuedCertificate, uses: ('server' | 'client')[] = ['server', 'client']) =>
  certificateReader.identity(
    { path: 'own.crt', text: cert },
    { path: 'own.key', text: key },
    { uses, nowMs: Date.now() },
  )

t.test('a valid certificate is accepted with its chain', async (t) => {
  const { chain } = readIdentity({ cert: own.cert + authority.cert, key: own.key })
  t.same([chain.length, dnsNamesOf(chain[0])], [2, ['n1', 'n1.example']])
  t.equal(certificateReader.authorities({ path: 'ca.crt', text: authority.cert }, Date.now()).certificates.length, 1)
  t.ok(readIdentity(authority.issue('n1', { uses: [] })), 'without an extended key usage, every use is allowed')
})

t.test('each certificate or key error names the file', async (t) => {
  const encrypted = createPrivateKey(own.key).export({
    type: 'pkcs8',
    format: 'pem',
    cipher: 'aes-128-cbc',
    passphrase: 'x',
  } as never) as unknown as string
  const at = (fromMs: number, toMs: number) =>
    authority.issue('n1', { fromMs: Date.now() + fromMs, toMs: Date.now() + toMs })
  const cases: readonly [RegExp, IssuedCertificate][] = [
    [/^own.crt: CN=n1 expired at .* GMT, by this machine's clock/, at(-2 * HOUR_MS, -HOUR_MS)],
    [/^own.crt: CN=n1 is not valid before .* GMT, by this/, at(HOUR_MS, 2 * HOUR_MS)],
    [
      /^own.crt: does not allow client use: its extended key usage lacks clientAuth/,
      authority.issue('n1', { uses: ['server'] }),
    ],
    [
      /^own.crt: does not allow server use: its extended key usage lacks serverAuth/,
      authority.issue('n1', { uses: ['client'] }),
    ],
    [
      /^own.key: does not match the certificate in own.crt: it belongs to a different certificate/,
      { ...own, key: authority.key },
    ],
    [
      /^own.key: does not match .*: put the matching certificate first in own.crt/,
      { ...own, cert: authority.cert + own.cert },
    ],
    [
      /^own.key: is encrypted, which is not supported: remove the passphrase with openssl pkey/,
      { ...own, key: encrypted },
    ],
    [/^own.key: is truncated or damaged/, { ...own, key: own.key.slice(0, 100) }],
    [/^own.key: is empty/, { ...own, key: '' }],
    [/^own.key: contains no private key/, { ...own, key: own.cert }],
    [/^own.crt: is truncated or damaged: a PEM block has no END line/, { ...own, cert: own.cert.slice(0, 200) }],
    [/^own.crt: is truncated/, { ...own, cert: own.cert.slice(0, 200) + own.cert }],
    [/^own.crt: is damaged: certificate 1 cannot be read/, { ...own, cert: own.cert.replace(/\n.{64}\n/, '\n') }],
    [/^own.crt: is empty/, { ...own, cert: ' \n' }],
    [/^own.crt: contains a private key but no certificate/, { ...own, cert: own.key }],
    [/^own.crt: contains no PEM block .*-inform der/, { ...own, cert: '0\x82\x01\x02' }],
  ]
  for (const [message, issued] of cases) t.throws(() => readIdentity(issued), { name: TlsFileError.name, message })
})

t.test('a CA file must contain CAs, at least one of them currently valid', async (t) => {
  const authorities = (text: string) =>
    certificateReader.authorities({ path: 'ca.crt', text }, Date.now()).certificates.length
  const expired = new CertificateAuthority('old', { fromMs: Date.now() - 2 * HOUR_MS, toMs: Date.now() - HOUR_MS })
  t.throws(() => authorities(expired.cert), /^TlsFileError: ca.crt: CN=old expired at|^ca.crt: CN=old expired at/)
  t.equal(authorities(expired.cert + authority.cert), 2)
  t.throws(() => authorities(own.cert), /CN=n1 is not a CA/)
  t.throws(() => authorities(authority.cert.slice(0, 200)), /ca.crt: is truncated/)
})

t.test('unusable bundles and keys are explained', async (t) => {
  const [a, b] = [new CertificateAuthority('a'), new CertificateAuthority('b')]
  const bundles: [text: string, message: RegExp][] = [
    ['{"keys":[', /ca.crt: is truncated or damaged: expected PEM or a SPIFFE bundle/],
    ['{"keys":[]}', /ca.crt: the SPIFFE bundle has no key with "use": "x509-svid"/],
    [a.certify({}, b) + b.certify({}, a), /ca.crt: its CAs only sign each other/],
  ]
  for (const [text, message] of bundles)
    t.throws(() => certificateReader.authorities({ path: 'ca.crt', text }, Date.now()), message)
  t.throws(
    () => readIdentity({ ...own, key: own.key.replace(/\n.{64}\n/, '\n') }),
    /own.key: .* its key cannot be read/,
  )
  const createSecureContext = () => {
    throw new Error('ee key too small')
  }
  const strict = new CertificateReader({ X509Certificate, createPrivateKey, createSecureContext, atob, btoa })
  const file = { path: 'own.pem', text: own.cert + own.key }
  t.throws(
    () => strict.identity(file, file, { uses: [], nowMs: Date.now() }),
    /own.pem: cannot be used: ee key too small/,
  )
  const unnamed = { subject: undefined, subjectAltName: undefined } as Certificate
  t.equal(titleOf({ ...unnamed, subjectAltName: 'URI:spiffe://a/b' }), 'URI:spiffe://a/b')
  t.equal(titleOf(unnamed), 'a certificate without a name')
})

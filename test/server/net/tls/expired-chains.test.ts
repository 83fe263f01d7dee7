/** An expired certificate that no verifier needs causes a warning; one that is needed is still rejected. */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { connect, createServer, type SecureContext } from 'node:tls'
import { TlsContext } from '@leasehold/client/internals'
import { Credentials } from '@leasehold/server/tls'
import { loadCredentials } from '#server/member/certificates.js'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'
import t from '#tap'
import { CertificateFiles } from '../../../support/certificate-files.js'
import { RecordingTelemetry, realClock } from '../../../support/real.js'

const HOUR_MS = 3_600_000
const NOW_MS = Math.floor(Date.now() / 1_000) * 1_000
const EXPIRED = { fromMs: NOW_MS - 2 * HOUR_MS, toMs: NOW_MS - HOUR_MS }
const LEAF_END_MS = NOW_MS + 5 * HOUR_MS

const [root, old, other] = ['root', 'old', 'other'].map((name) => new CertificateAuthority(name)) as [
  CertificateAuthority,
  CertificateAuthority,
  CertificateAuthority,
]
const middle = new CertificateAuthority('middle', {}, root)
const leaf = middle.issue('n1', { fromMs: NOW_MS - HOUR_MS, toMs: LEAF_END_MS })
const cross = root.certify(EXPIRED, old)
const expiredMiddle = middle.certify(EXPIRED, root)

const files = new CertificateFiles(t)
function write(rest: string, ca?: string) {
  const paths = { cert: files.path('cert'), key: files.path('key'), ...(ca !== undefined && { ca: files.path('ca') }) }
  writeFileSync(paths.cert, leaf.cert + rest)
  writeFileSync(paths.key, leaf.key)
  writeFileSync(files.path('ca'), ca ?? '')
  return paths
}
const noticesOf = ({ logs }: RecordingTelemetry): string[] =>
  logs.splice(0).map(({ event, fields }) => `${event} ${fields.subject ?? ''}`.trim())

const ignored = (name: string) => `expired certificate ignored CN=${name}`
const ANCHOR = 'intermediate CA is a trust anchor CN=middle'

t.test('at startup, on each kind of port', async (t) => {
  const cases: [port: 'tls' | 'peerTls', rest: string, ca: string | undefined, outcome: string[] | RegExp][] = [
    ['tls', middle.cert + cross, undefined, [ignored('root')]],
    ['tls', cross + old.cert + middle.cert, other.cert, [ignored('root')]],
    ['tls', middle.cert + root.certify(EXPIRED), undefined, [ignored('root')]],
    ['tls', middle.cert, root.cert + cross, [ignored('root')]],
    ['tls', middle.cert, middle.cert, [ANCHOR]],
    ['tls', middle.cert, middle.cert + root.cert, []],
    ['tls', expiredMiddle, undefined, /CN=middle expired/],
    ['tls', expiredMiddle, middle.cert + root.cert, /CN=middle expired/],
    ['tls', middle.cert + cross, old.cert, /CN=root expired/],
    ['tls', middle.cert + root.certify({ fromMs: NOW_MS + HOUR_MS }, old), undefined, /CN=root is not valid before/],
    ['peerTls', middle.cert + cross, root.cert + old.cert, [ignored('root')]],
    ['peerTls', middle.cert + cross, middle.cert, [ignored('root'), ANCHOR]],
    ['peerTls', expiredMiddle, middle.cert + root.cert, [ignored('middle')]],
    ['peerTls', middle.cert + cross, old.cert, /CN=root expired/],
    ['peerTls', middle.cert + cross, other.cert, /does not chain to a currently valid CA/],
    ['peerTls', middle.cert, middle.cert + cross, /CN=root expired/],
  ]
  for (const [at, [port, rest, ca, outcome]] of cases.entries()) {
    const telemetry = new RecordingTelemetry()
    const loading = loadCredentials({ memberId: 'n1', [port]: write(rest, ca), telemetry }, (close) => void close())
    if (outcome instanceof RegExp) await t.rejects(loading, outcome, `case ${at}`)
    else {
      await loading
      const endMs = telemetry.gauges.get('certificate_end_seconds')! * 1_000
      t.strictSame([noticesOf(telemetry), endMs], [outcome, LEAF_END_MS], `case ${at}`)
    }
  }
})

t.test('a reload takes such a chain, and a cross-signature that expires later is logged once', async (t) => {
  let nowMs = NOW_MS
  const telemetry = new RecordingTelemetry()
  const clock = { ...realClock, wallMs: () => nowMs }
  const paths = write(middle.cert + root.certify({ fromMs: NOW_MS, toMs: NOW_MS + HOUR_MS }, old))
  const credentials = await Credentials.read({ paths, uses: ['server'], clock, telemetry })
  credentials.close()
  const reload = () => credentials.reload().then(() => [noticesOf(telemetry), credentials.expiryMs])
  t.strictSame(await reload(), [[], NOW_MS + HOUR_MS])
  nowMs += 2 * HOUR_MS
  t.strictSame(await reload(), [[ignored('root')], LEAF_END_MS])
  t.strictSame(await reload(), [[], LEAF_END_MS])
  write(middle.cert + cross)
  t.strictSame(await reload(), [['certificate read', ignored('root')], LEAF_END_MS])
})

t.test('the client library warns, and both sides verify such a chain', async (t) => {
  const warnings: string[] = []
  const own = { cert: leaf.cert + middle.cert + cross, key: leaf.key }
  let nowMs = 0
  const load = (options: object) =>
    new TlsContext(
      options,
      (detail) => warnings.push(detail),
      () => (nowMs += HOUR_MS),
    )
  t.throws(() => load({ ...own, cert: leaf.cert + expiredMiddle }), /CN=middle expired/)
  load(own)
  const secureContext = load({ ...own, ca: cross + root.cert }).context as SecureContext
  t.strictSame(
    warnings.map((one) => one.split(' at ')[0]),
    ['tls.cert: CN=root expired', 'tls.ca: CN=root expired', 'tls.cert: CN=root expired'],
  )
  const server = createServer({ ...own, ca: root.cert, requestCert: true, rejectUnauthorized: false })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const dialed = connect({ host: '127.0.0.1', port: (server.address() as AddressInfo).port, secureContext })
  const [[accepted]] = await Promise.all([once(server, 'secureConnection'), once(dialed, 'secureConnect')])
  t.strictSame([accepted.authorized, dialed.authorized], [true, true])
  for (const socket of [dialed, accepted]) socket.on('error', () => {}).destroy()
  server.close()
})

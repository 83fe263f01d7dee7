/** Links over TLS meet the transport contract, and exist only between members whose certificates prove their names. */
import { PEER_LIMITS, plainSockets, type Sockets, tlsSockets } from '@leasehold/server/peers'
import { Credentials, memberMismatch } from '@leasehold/server/tls'
import { toTlsOptions, validateTlsSettings } from '#server/cli/flags/tls.js'
import { checkMemberCertificate, identifiesMembers, loadCredentials } from '#server/member/certificates.js'
import { CertificateAuthority, type IssuedCertificate } from '#server/net/tls/certificate-authority.js'
import t, { containing, type Test } from '#tap'
import { CertificateFiles } from '../../../support/certificate-files.js'
import { RecordingTelemetry, realClock } from '../../../support/real.js'
import { HANG_MS } from '../../../support/until.js'
import { testTransportContract } from './compliance.js'
import { TcpFixture } from './tcp-fixture.js'

const A = 'n1@d1'
const B = 'n2@d2'
const authority = new CertificateAuthority('members')
/** TLS handshakes need CPU, and the test machine may be busy. */
const limits = { ...PEER_LIMITS, dialMsMax: HANG_MS, handshakeMsMax: HANG_MS, silenceMsMax: HANG_MS }

/** The tests reload the files explicitly. */
const NEVER_MS = 3_600_000

async function credentialsOf(
  files: CertificateFiles,
  name: string,
  issued: IssuedCertificate,
  authorities = [authority],
) {
  const paths = files.write(name, issued, authorities)
  const watching = { clock: realClock, telemetry: new RecordingTelemetry(), reloadMs: NEVER_MS }
  return Credentials.read({ paths, uses: ['server', 'client'], ...watching })
}

const ofAll = authority.issue('all', { names: ['n1', 'n2.example', 'n3'] })
const all = await credentialsOf(new CertificateFiles(t), 'all', ofAll)
testTransportContract('tls', async () => new TcpFixture({ sockets: () => tlsSockets(all, realClock) }))

/** Starts two members that dial each other with these socket factories. */
async function startPair(t: Test, a: Sockets, b: Sockets) {
  const telemetry = new RecordingTelemetry()
  const fixture = new TcpFixture({ telemetry, limits, sockets: (member) => (member === 'n1' ? a : b) })
  t.teardown(() => fixture.close())
  const [one, two] = [await fixture.member(A), await fixture.member(B)]
  for (const { transport } of [one, two]) transport.peers([one, two])
  const logged = (event: string) => telemetry.logs.filter((log) => log.event === event).map(({ fields }) => fields)
  return { fixture, one, two, logged, linked: () => one.transport.isLinked(B) && two.transport.isLinked(A) }
}

t.test('a member with a wrong or untrusted certificate is rejected, whichever side dials', async (t) => {
  const files = new CertificateFiles(t)
  const good = tlsSockets(await credentialsOf(files, 'n1', authority.issue('n1')), realClock)
  const cases: readonly [RegExp, IssuedCertificate][] = [
    [/the certificate of CN=n2 was issued for n3, n20, not n2/, authority.issue('n2', { names: ['n3', 'n20'] })],
    [
      /was issued for \*.example, not n2: .* --peer-tls-wildcard '\*.example'/,
      authority.issue('n2', { names: ['*.example'] }),
    ],
    [/was issued by an unknown CA/, new CertificateAuthority('unknown').issue('n2')],
  ]
  for (const [why, issued] of cases) {
    const { fixture, one, logged, linked } = await startPair(
      t,
      good,
      tlsSockets(await credentialsOf(files, 'n2', issued), realClock),
    )
    // The listener logs the rejection that it sent, and the dialer the one that it received.
    await fixture.until(() => logged('peer refused').length > 0 && logged('refused by peer').length > 0)
    t.match(logged('peer refused')[0], { code: 'UNTRUSTED', reason: why })
    t.match(logged('refused by peer')[0], { peer: A, code: 'UNTRUSTED', reason: why })
    t.notOk(linked())
    t.same(one.seen.events, [])
  }
})

const WILDCARD = '*.lh.prod.svc'
const shared = (...names: string[]) => authority.issue('', { names: ['lh.prod.svc', WILDCARD, ...names] })

t.test('with a wildcard, no other certificate from the same CA is a member, or may send a query', async (t) => {
  const files = new CertificateFiles(t)
  const good = tlsSockets(await credentialsOf(files, 'n1', shared()), realClock, WILDCARD)
  for (const name of ['n2', 'n2.lh.prod.svc', '*.lh.test.svc', '*.prod.svc', `${WILDCARD}.cluster.local`]) {
    const other = await credentialsOf(files, 'n2', authority.issue('', { names: [name] }))
    const { fixture, logged, linked } = await startPair(t, good, tlsSockets(other, realClock, WILDCARD))
    await fixture.until(() => logged('peer refused').length > 0)
    const reason = `was issued for ${name}, not ${WILDCARD}, which --peer-tls-wildcard requires`
    t.match(logged('peer refused')[0], { code: 'UNTRUSTED', reason: containing(reason) })
    t.notOk(linked())
    t.equal(memberMismatch([name], null, WILDCARD), reason)
  }
  t.equal(memberMismatch([WILDCARD.toUpperCase()], 'n1', WILDCARD), null, 'DNS names ignore case')
})

t.test('--peer-tls-wildcard takes one wildcard DNS name, and needs peer TLS', async (t) => {
  const unset = { 'tls-cert': undefined, 'tls-key': undefined, 'tls-ca': undefined }
  const settings = (wildcard: string, file: string | undefined) => {
    const files = { 'peer-tls-cert': file, 'peer-tls-key': file, 'peer-tls-ca': file }
    return { ...unset, ...files, 'peer-tls-wildcard': wildcard }
  }
  t.same(validateTlsSettings(settings('*.LH.prod.svc', 'f')), [])
  t.equal(toTlsOptions(settings('*.LH.prod.svc', 'f')).peerTls?.wildcard, WILDCARD)
  t.match(validateTlsSettings(settings(WILDCARD, undefined)), [
    /--peer-tls-cert is missing/,
    /key is missing/,
    /ca is missing/,
  ])
  for (const bad of ['', '*', '*.', 'lh.svc', 'n*.lh.svc', '*.*.svc', '*.lh.svc.', '*.a,*.b', "'*.lh.svc'"])
    t.match(validateTlsSettings(settings(bad, 'f')), [/is not a wildcard DNS name/], bad)
})

t.test('members stay connected at each step between their own certificates and a wildcard', async (t) => {
  const files = new CertificateFiles(t)
  const stages = async (name: string) => [
    tlsSockets(await credentialsOf(files, name, authority.issue(name)), realClock),
    tlsSockets(await credentialsOf(files, name, shared(name)), realClock),
    tlsSockets(await credentialsOf(files, name, shared(name)), realClock, WILDCARD),
    tlsSockets(await credentialsOf(files, name, shared()), realClock, WILDCARD),
  ]
  const [a, b] = [await stages('n1'), await stages('n2')]
  for (let step = 0; step <= 6; step++) {
    const { fixture, linked, logged } = await startPair(t, a[Math.ceil(step / 2)]!, b[Math.floor(step / 2)]!)
    await fixture.until(linked)
    t.same(logged('peer refused'), [], `step ${step}`)
  }
})

t.test('a wildcard certificate in a Secret volume reloads on both ports, unless it loses the name', async (t) => {
  const files = new CertificateFiles(t)
  const tls = files.mount(shared(), authority)
  const options = { memberId: 'n1', tls, peerTls: { ...tls, wildcard: WILDCARD }, telemetry: new RecordingTelemetry() }
  await t.rejects(
    loadCredentials({ ...options, peerTls: tls }, () => undefined),
    /tls.crt: was issued for .*, not n1: if all members share it, set --peer-tls-wildcard '\*.lh.prod.svc' on each/,
  )
  const { members, clients } = await loadCredentials(options, (close) => t.teardown(close))
  const renewed = shared()
  for (const issued of [renewed, authority.issue('n1')]) {
    files.mount(issued, authority)
    for (const port of [members!, clients!]) {
      await port.reload()
      t.equal(port.identity.cert.text, renewed.cert.trim())
    }
  }
  t.same([undefined, tls, options.peerTls].map(identifiesMembers), [false, true, false], 'for --auto-replace')
})

t.test('with an intermediate CA as the anchor, a member from a sibling CA is rejected', async (t) => {
  const files = new CertificateFiles(t)
  const [ours, theirs] = [
    new CertificateAuthority('ours', {}, authority),
    new CertificateAuthority('theirs', {}, authority),
  ]
  const member = async (name: string, issuer: CertificateAuthority, trusted: CertificateAuthority) => {
    const { cert, key } = issuer.issue(name)
    const credentials = await credentialsOf(files, name, { cert: cert + issuer.cert + authority.cert, key }, [trusted])
    return tlsSockets(credentials, realClock)
  }
  const together = await startPair(t, await member('n1', ours, ours), await member('n2', ours, ours))
  await together.fixture.until(together.linked)
  const { fixture, logged, linked } = await startPair(
    t,
    await member('n1', ours, ours),
    await member('n2', theirs, authority),
  )
  await fixture.until(() => logged('peer refused').length > 0 && logged('refused by peer').length > 0)
  t.match(logged('peer refused')[0], { code: 'UNTRUSTED', reason: /unknown CA/ })
  t.notOk(linked())
})

t.test('members with and without TLS cannot connect, and both log why', async (t) => {
  const files = new CertificateFiles(t)
  const secure = tlsSockets(await credentialsOf(files, 'n1', authority.issue('n1')), realClock)
  const { fixture, logged, linked } = await startPair(t, secure, plainSockets)
  const reasons = () => logged('peer refused').map(({ reason }) => String(reason))
  await fixture.until(() => reasons().length >= 2 && logged('refused by peer').length > 0)
  t.match(reasons().sort(), [/^members with and without TLS .* do not mix/, /^uses TLS, but this member does not/])
  t.match(logged('refused by peer')[0], { peer: A, reason: /do not mix/ })
  await fixture.until(() => logged('peer not reached').length > 0)
  t.match(logged('peer not reached')[0], { peer: B, reason: /do not mix/ })
  t.notOk(linked())
})

t.test('CAs rotate without a restart, and removing a CA closes its links', async (t) => {
  const files = new CertificateFiles(t)
  const next = new CertificateAuthority('next')
  const [a, b] = [
    await credentialsOf(files, 'n1', authority.issue('n1')),
    await credentialsOf(files, 'n2', authority.issue('n2')),
  ]
  const { fixture, linked, logged } = await startPair(t, tlsSockets(a, realClock), tlsSockets(b, realClock))
  const change = async (issued: CertificateAuthority, trusted: CertificateAuthority[]) => {
    files.write('n1', issued.issue('n1'), trusted)
    files.write('n2', issued.issue('n2'), trusted)
    await Promise.all([a.reload(), b.reload()])
  }
  await fixture.until(linked)
  await change(authority, [authority, next])
  await change(next, [authority, next])
  await fixture.wait(100)
  t.same([linked(), logged('peer link lost')], [true, []], 'the established link is unaffected')
  await change(next, [next])
  await fixture.until(() => logged('peer link lost').length > 0)
  t.match(logged('peer link lost')[0], { reason: /CA .* was removed|closed/ })
  await fixture.until(linked)
})

t.test('a member validates its own certificate before presenting it', async (t) => {
  const files = new CertificateFiles(t)
  const validate = async (issued: IssuedCertificate) => {
    const { identity, authorities } = await credentialsOf(files, 'own', issued)
    checkMemberCertificate('n1', identity, authorities)
  }
  await t.resolves(validate(authority.issue('all', { names: ['n1.cluster.local', 'n2'] })))
  await t.rejects(validate(authority.issue('n2')), /own.crt: was issued for n2, not n1: it needs a DNS name/)
  await t.rejects(
    validate(new CertificateAuthority('other').issue('n1')),
    /own.crt: does not chain to a currently valid CA in .*own.ca.crt/,
  )
  const oneWay = authority.issue('n1', { uses: ['server'] })
  await t.rejects(validate(oneWay), /own.crt: does not allow client use: its extended key usage lacks clientAuth/)
})

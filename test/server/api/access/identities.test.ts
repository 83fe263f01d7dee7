/** Authentication with JWTs and client certificates. */
import { generateKeyPairSync, type KeyObject } from 'node:crypto'
import { type JWTPayload, SignJWT, UnsecuredJWT } from 'jose'
import { newKey } from '#server/api/access/index.js'
import { parseIssuerKeys } from '#server/api/access/issuer-keys.js'
import { Issuers } from '#server/api/access/issuers.js'
import { toPrincipal } from '#server/api/access/principals.js'
import { realClock } from '#server/member/clock.js'
import { CertificateAuthority, type CertificateOptions } from '#server/net/tls/certificate-authority.js'
import t from '#tap'
import { CertificateFiles } from '../../../support/certificate-files.js'
import { inProcess } from '../../../support/process.js'
import { RawSession } from '../../../support/raw-session.js'
import { RecordingTelemetry } from '../../../support/real.js'
import { AccessFixture, eventually } from './fixture.js'

const WHOAMI = 'GET /v1/access/whoami'
const ISSUER = { issuer: 'https://issuer.test', audience: 'leasehold', claim: 'sub' }
const ec = generateKeyPairSync('ec', { namedCurve: 'P-256' })
const rsa = generateKeyPairSync('rsa', { modulusLength: 2048 })
const pem = (key: KeyObject) => String(key.export({ type: 'spki', format: 'pem' }))
const set = (...keys: KeyObject[]) =>
  JSON.stringify({ keys: keys.map((key) => ({ ...key.export({ format: 'jwk' }), kid: 'k' })) })
const nowS = () => Math.floor(Date.now() / 1_000)
const claims = (more: object = {}): JWTPayload => ({
  iss: ISSUER.issuer,
  aud: ['x', ISSUER.audience],
  sub: 'admin',
  exp: nowS() + 3_600,
  ...more,
})
const token = (more: object = {}, key: KeyObject | Uint8Array = ec.privateKey, alg = 'ES256') =>
  new SignJWT(claims(more)).setProtectedHeader({ alg, kid: 'k' }).sign(key)

t.test("a JWT needs a valid issuer, audience, time and signature, and never maps to a key's principal", async (t) => {
  const fixture = new AccessFixture(t)
  await fixture.start({ issuers: [{ ...ISSUER, keys: fixture.file('keys', set(rsa.publicKey, ec.publicKey)) }] })
  await fixture.init()
  await fixture.allow('jwt:system:serviceaccount:billing:*', 'lease:hold')
  for (const good of [
    token(),
    token({ nbf: nowS() + 5, groups: 'g'.repeat(6_000) }),
    token({}, rsa.privateKey, 'RS256'),
  ])
    t.has((await fixture.request(await good, WHOAMI)).body, {
      principal: 'jwt:admin',
      by: 'token',
      roles: { length: 0 },
    })
  const wrong: [Promise<string> | string, RegExp][] = [
    [token({ aud: 'another' }), /not meant for the audience leasehold: its aud claim is "another"/],
    [token({ aud: undefined }), /not meant for the audience/],
    [token({ iss: 'another' }), /not issued by .* is "another"/],
    [token({ exp: nowS() - 1 }), /has expired/],
    [token({ exp: nowS() - 999 }), /has expired/],
    [token({ exp: undefined }), /no valid exp claim/],
    [token({ nbf: nowS() + 999 }), /not valid yet/],
    [token({ sub: 7 }), /no usable name/],
    [token({ sub: 's'.repeat(255) }), /over 255 bytes/],
    [token({}, generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey), /signature matches none/],
    [token({}, Buffer.from(pem(rsa.publicKey)), 'HS256'), /signature matches none/],
    [new UnsecuredJWT(claims()).encode(), /signature matches none/],
  ]
  for (const [presented, detail] of wrong)
    t.match(await fixture.request(await presented, WHOAMI), { status: 401, body: { detail } })
  const sub = 'system:serviceaccount:billing:api'
  await t.resolves(fixture.client({ credential: await token({ sub }) }).acquire('a'))

  const session = await RawSession.connect(fixture.url, 'one', 'a'.repeat(32), { credential: await token() })
  const later = Date.now() + 3_601_000
  t.intercept(realClock, 'wallMs', { value: () => later })
  await t.resolves(
    eventually(() => !session.open),
    'a session ends when its JWT expires',
  )
})

t.test("the issuer's keys are reloaded, and the last valid ones stay in use while the file is invalid", async (t) => {
  const fixture = new AccessFixture(t)
  const telemetry = new RecordingTelemetry()
  const read = (text: string) => Issuers.start([{ ...ISSUER, keys: fixture.file('keys', text) }], realClock, telemetry)
  const invalidFiles = {
    '': /keys: is empty/,
    '{"keys":[': /truncated/,
    '{"issuer":"x"}': /contains no signature key/,
    [set(ec.privateKey)]: /private/,
    [pem(ec.publicKey).slice(0, 80)]: /truncated/,
  }
  for (const [text, message] of Object.entries(invalidFiles)) await t.rejects(read(text), message)
  const issuer = await read(`\ufeff${set(ec.publicKey)}`)
  t.teardown(() => issuer.close())
  const first = await issuer.verify(await token())
  const change = async (text: string) => {
    fixture.file('keys', text)
    for (let i = 0; i < 3; i++) await issuer.refresh()
    return first.invalidReason()
  }
  t.equal(await change('{"keys":['), null)
  t.equal(await change(pem(rsa.publicKey) + pem(ec.publicKey)), null)
  await t.resolves(issuer.verify(await token({}, rsa.privateKey, 'PS256')))
  t.match(await change(pem(rsa.publicKey)), /was removed/)
  t.same(
    telemetry.logs.map(({ event }) => event),
    ['issuer keys refused', 'issuer keys read', 'issuer keys read'],
  )
  t.match(await inProcess(['serve', '--jwt-keys', 'k']), {
    code: 2,
    err: /--jwt-issuer is missing.*\n.*--jwt-audience is missing/,
  })
})

t.test('a key set yields its signature keys and ignores the rest', async (t) => {
  const jwk = ec.publicKey.export({ format: 'jwk' })
  const others: [key: object | null, used: boolean][] = [
    [{ ...jwk, use: 'sig', key_ops: ['verify'] }, true],
    [{ ...jwk, use: 'jwt-svid' }, true],
    [{ ...jwk, use: 'x509-svid' }, false],
    [{ ...jwk, use: 'enc' }, false],
    [{ ...jwk, key_ops: ['deriveKey'] }, false],
    [{ ...jwk, alg: 'ECDH-ES' }, false],
    [{ ...jwk, crv: 'BP-256' }, false],
    [generateKeyPairSync('x25519').publicKey.export({ format: 'jwk' }), false],
    [{ kty: 'future' }, false],
    [null, false],
  ]
  for (const [key, used] of others) {
    const text = JSON.stringify({ keys: [key, jwk] })
    t.equal(parseIssuerKeys({ path: 'keys', text }).length, used ? 2 : 1, JSON.stringify(key))
  }
  const text = `issuer\r\n${pem(ec.publicKey).trim()}${new CertificateAuthority('a').cert.replaceAll('CERT', 'TRUSTED CERT')}`
  t.equal(parseIssuerKeys({ path: 'keys', text }).length, 2)
})

t.test('different names are different principals, and none is a pattern', async (t) => {
  const principals = ['a b', 'a%20b', 'a*', 'auth0|7', 'é'].map((name) => toPrincipal('token', name))
  t.same(principals, ['jwt:a%20b', 'jwt:a%2520b', 'jwt:a%2A', 'jwt:auth0|7', 'jwt:%C3%A9'])
})

t.test('a client certificate names a principal; a key takes precedence and needs no certificate', async (t) => {
  const authority = new CertificateAuthority('all')
  const fixture = new AccessFixture(t)
  fixture.ca = authority.cert
  await fixture.start({ tls: new CertificateFiles(t).write('own', authority.issue('n1'), [authority]) })
  t.equal((await fixture.request(null, 'POST /v1/access/init')).status, 401)
  const billing = authority.issue('billing')
  await fixture.init(billing)
  const who = async (key: string | null, presented: object = {}) => {
    const { body } = await fixture.request(key, WHOAMI, undefined, presented)
    return body.principal ?? body.detail
  }
  t.equal(await who(null, authority.issue('x', { names: ['admin', 'b'] })), 'cert:admin')
  t.equal(await who(null, authority.issue('Night Job', { names: [] })), 'cert:Night%20Job')
  t.equal(await who(null, authority.issue('x', { uris: ['spiffe://test/ns/a'] })), 'cert:spiffe://test/ns/a')
  const names: [commonName: string, options: CertificateOptions, principal: string][] = [
    ['Doe, Jane', { names: [] }, 'cert:Doe%2C%20Jane'],
    ['#a+b"c\\d;é ', { names: [] }, 'cert:#a+b"c\\d;%C3%A9%20'],
    ['x', { uris: ["urn:o'neil", 'urn:second'] }, "cert:urn:o'neil"],
    ['x', { names: ['a, URI:admin'] }, 'cert:a%2C%20URI:admin'],
  ]
  for (const [commonName, options, principal] of names)
    t.equal(await who(null, authority.issue(commonName, options)), principal)
  t.same([await who(fixture.admin), await who(fixture.admin, billing)], ['admin', 'admin'])
  t.match(await who(newKey(), billing), /unknown key/)
  t.match(await who(null, new CertificateAuthority('other').issue('billing')), /unknown CA/)
  await fixture.allow('cert:billing', 'lease:hold=a')
  const client = fixture.client({ tls: { ...billing, ca: authority.cert } })
  await t.resolves(client.acquire('a'))
  await t.rejects(client.acquire('b'), { code: 'FORBIDDEN', message: /cert:billing lacks lease hold on b/ })
  const later = Date.now() + 2 * 86_400_000
  t.intercept(realClock, 'wallMs', { value: () => later })
  await t.rejects(
    client.get('a'),
    { code: 'UNAUTHENTICATED', message: /has expired/ },
    'the expiry also applies to an open connection',
  )
})

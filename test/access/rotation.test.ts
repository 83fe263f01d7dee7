/** Certificate and key files: their encodings, and rotation. */
import { generateKeyPairSync } from 'node:crypto'
import { dispatch } from '@leasehold/server/cli'
import t from 'tap'
import { credentialsOf } from '#server/member/certificates.js'
import { Authority } from '#server/tls/certificate-authority.js'
import { leasehold } from '../cli/support/process.js'
import { CertificateFiles } from '../support/certificate-files.js'
import { Remembered } from '../support/real.js'
import { AccessWorld, soon } from './fixture.js'

t.test("UTF-16 files and byte buffers are accepted, and access init records the caller's certificate", async (t) => {
  const root = new Authority('root')
  const middle = new Authority('middle', {}, root)
  const own = middle.issue('n1')
  const world = new AccessWorld(t)
  const wide = (text: string) => Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le')
  const shown = { cert: world.file('own.crt', own.cert + middle.cert), key: world.file('own.key', wide(own.key)) }
  const ca = world.file('ca.crt', wide(root.cert))
  await world.start({ tls: { ...shown, ca } })
  const key = generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' })
  t.throws(() => world.client({ tls: { ...shown, key } }), /does not fit/)
  await t.resolves(world.client({ tls: { ...shown, ca: Buffer.from(root.cert) } }).ready())
  const init = JSON.parse(
    (await world.cli(`access init --json --ca ${ca} --cert ${shown.cert} --cert-key ${shown.key}`)).out,
  )
  t.equal(init.createdBy, 'cert:n1')
  world.ca = root.cert
  t.match((await world.ask(init.key, 'GET /metrics')).text, /^leasehold_certificate_end_seconds \d{10}$/m)
})

t.test('a shared certificate that peers would reject is not loaded for the client port either', async (t) => {
  const [files, authority] = [new CertificateFiles(t), new Authority('all')]
  const good = authority.issue('n1')
  const paths = files.write('own', good, [authority])
  const both = await credentialsOf(
    { memberId: 'n1', tls: paths, peerTls: paths, telemetry: new Remembered() },
    (close) => t.teardown(close),
  )
  files.write('own', new Authority('other').issue('n1'), [authority])
  for (const port of [both.members!, both.clients!]) {
    await port.look()
    t.equal(port.context.cert, good.cert.trim())
  }
})

t.test(
  'watch continues without a gap after a key rotation, and run distinguishes FORBIDDEN from a held lease',
  async (t) => {
    const world = await AccessWorld.guarded(t)
    const old = await world.key('one', 'lease:read')
    const env = { LEASEHOLD_URL: world.url, LEASEHOLD_CREDENTIAL_FILE: world.file('key', old.key) }
    let said = ''
    const out = (text: unknown) => {
      said += text
    }
    const { cursor } = (await world.must('GET /v1/history')).events[0]
    const watching = dispatch(['watch', '--after', cursor], {
      out,
      err: out,
      env,
      color: false,
      signal: new AbortController().signal,
    })
    await world.must('PUT /v1/leases/a', { holder: 'h', ttlMs: 600_000 })
    await soon(() => said !== '')
    const next = await world.key('one')
    world.file('key', next.key)
    await world.must(`DELETE /v1/access/keys/${old.id}`)
    await world.must('PUT /v1/leases/b', { holder: 'h', ttlMs: 600_000 })
    await soon(() => said.includes(' b '))
    t.match(await leasehold(['run', 'a', '--skip-held', '--', 'true'], env), { code: 77, err: /lacks lease hold on a/ })
    await world.must(`DELETE /v1/access/keys/${next.id}`)
    t.equal(await watching, 1)
    t.match(said, /^.* a .*\n.* b .*\nleasehold: .*revoked.*--after/)
  },
)

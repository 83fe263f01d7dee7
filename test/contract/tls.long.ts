/** End-to-end test of three server processes with mutual TLS, both between members and with clients. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '@leasehold/client'
import t from 'tap'
import { CertificateAuthority } from '#server/tls/certificate-authority.js'
import { TestCluster } from '../cli/support/cluster.js'
import { inProcess } from '../cli/support/process.js'
import { CertificateFiles } from '../support/certificate-files.js'

const NAMES = ['n1', 'n2', 'n3'] as const

t.setTimeout(180_000)

t.test('three members with mutual TLS serve clients and survive the loss of the leader', async (t) => {
  const files = new CertificateFiles(t)
  const [members, clients] = [new CertificateAuthority('members'), new CertificateAuthority('clients')]
  const cluster = new TestCluster(t, (name) => {
    const { cert, key, ca } = files.write(name, members.issue(name), [clients])
    const own = files.write(`${name}-peers`, members.issue(name, { names: [`${name}.example`] }), [members])
    const peers = ['--peer-tls-cert', own.cert, '--peer-tls-key', own.key, '--peer-tls-ca', own.ca]
    return ['--tls-cert', cert, '--tls-key', key, '--tls-ca', ca, ...peers]
  })
  await cluster.plan(...NAMES)
  for (const name of NAMES) cluster.start(name)
  await Promise.all(NAMES.map((name) => cluster.running.get(name)!.waitForOutput('"event":"serving"')))
  const { cert, key, ca } = files.write('client', clients.issue('billing'), [members])
  const endpoints = NAMES.map((name) => cluster.url(name).replace('http', 'https'))
  const client = createClient({ endpoints, tls: { cert, key, ca }, timeout: '30s' })
  t.teardown(() => client.close())
  const lease = await client.acquire('a', { ttl: '1m' })
  const env = { LEASEHOLD_URL: endpoints.join(), LEASEHOLD_CA: ca, LEASEHOLD_CERT: cert, LEASEHOLD_CERT_KEY: key }
  const status = async () => JSON.parse((await inProcess(['cluster', 'status', '--json'], env)).out)
  const { leader } = await status()
  await cluster.kill(leader)
  await lease.renew()
  while ([null, leader].includes((await status()).leader)) await sleep(50)
  t.match(await inProcess(['lease', 'get', 'a'], env), { code: 0, out: /token +1/ })
})

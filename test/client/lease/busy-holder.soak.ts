/** Real holders with blocking steps keep their leases through a rolling restart of three members, with TLS and keys. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { get } from 'node:https'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { createClient } from '@leasehold/client'
import { newKey } from '#server/api/access/index.js'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'
import t from '#tap'
import { CertificateFiles } from '../../support/certificate-files.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'

const NAMES = ['n1', 'n2', 'n3']
const HOLDER = fileURLToPath(new URL('busy-holder.child.js', import.meta.url))
/** The steps of the last outlast the member's timeouts for TLS and the hello. */
const TTLS_MS = [10_000, 30_000, 240_000]

t.test('busy holders that also wait survive a rolling restart', { timeout: 600_000 }, async (t) => {
  const files = new CertificateFiles(t)
  const authority = new CertificateAuthority('members')
  const { cert, key, ca } = files.write('member', authority.issue('localhost'), [authority])
  const [credential, keyFile, stopFile] = [newKey(), files.path('admin.key'), files.path('stop')]
  writeFileSync(keyFile, credential, { mode: 0o600 })
  const flags = ['--tls-cert', cert, '--tls-key', key, '--access-init-file', keyFile]
  const cluster = new ProcessCluster(t, { flags })
  const url = (name: string) => cluster.url(name).replace('http:', 'https:')
  const isReady = (name: string) =>
    new Promise<boolean>((resolve) => {
      const request = get(`${url(name)}/readyz`, { ca: authority.cert, agent: false })
      request.on('response', (response) => resolve(response.resume().statusCode === 200))
      request.on('error', () => resolve(false))
    })
  const ready = (name: string) => waitFor(`${name} is ready`, () => isReady(name))
  await cluster.plan(...NAMES)
  for (const name of NAMES) cluster.start(name)
  await Promise.all(NAMES.map(ready))

  const endpoints = NAMES.map((name) => url(name).replace('127.0.0.1', 'localhost'))
  const options = { endpoints, credential, tls: { ca } }
  const client = createClient(options)
  t.teardown(() => client.close())
  const other = await client.acquire('other', { ttl: '1h' })
  const holders = TTLS_MS.map((ttlMs) => {
    const child = spawn(process.execPath, [HOLDER, JSON.stringify({ options, ttlMs, stopFile })])
    t.teardown(() => void child.kill('SIGKILL'))
    let errors = ''
    child.stderr.on('data', (chunk) => (errors += chunk))
    return { holding: once(child.stdout, 'data'), ended: once(child, 'close').then(([code]) => ({ code, errors })) }
  })
  await Promise.all(holders.map(({ holding }) => holding))
  await sleep(15_000)
  for (const name of NAMES) {
    await cluster.kill(name, 'SIGTERM')
    cluster.start(name)
    await ready(name)
  }
  await sleep(Math.max(...TTLS_MS))
  writeFileSync(stopFile, '')
  await other.release()
  for (const [i, { ended }] of holders.entries()) t.same(await ended, { code: 0, errors: '' }, `TTL ${TTLS_MS[i]} ms`)
})

/** The etcd and peer address flags of `serve`, and how it starts without a working etcd. */
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { commands, resolveSettings, UsageError } from '@leasehold/server/cli'
import { toEtcdSettings } from '#server/cli/flags/etcd.js'
import { checkEtcdCredentials } from '#server/member/etcd-credentials.js'
import { parsePeering } from '#server/member/peering.js'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'
import t from '#tap'
import { inProcess, leasehold, scratch, startLeasehold } from '../../../support/process.js'
import { PORT } from '../support/refused.js'

const serve = commands.find(({ name }) => name === 'serve')!
const settingsOf = (argv: readonly string[], env = {}) => resolveSettings(serve, argv, env).settings as never
const etcdOf = (argv: readonly string[], env = {}) => toEtcdSettings(settingsOf(argv, env)).etcd

function problems(...argv: string[]): string {
  try {
    settingsOf(argv)
    return ''
  } catch (error) {
    if (error instanceof UsageError) return error.message
    throw error
  }
}

t.test('--etcd accepts endpoints as people write them', async (t) => {
  for (const [text, ...expected] of [
    ['http://a:2379', 'http://a:2379'],
    [' https://a:1/ , HTTPS://B:2// ', 'https://a:1', 'https://b:2'],
    ['a:1 b_c', 'http://a:1', 'http://b_c:2379'],
    ['a:1/,https://b', 'https://a:1', 'https://b:443'],
    ['[::1]:1,[::1]:1', 'http://[::1]:1'],
  ] as const)
    t.same(etcdOf(['--etcd', text])?.endpoints, expected, text)
  t.same(etcdOf(['--etcd', 'a:1', '--etcd-ca', 'ca.crt'])?.endpoints, ['https://a:1'], 'a TLS flag implies https')
})

t.test('--etcd-import is off by default, and needs --etcd', async (t) => {
  t.equal(etcdOf(['--etcd', 'a:1'])?.mayImport, undefined)
  t.equal(etcdOf(['--etcd', 'a:1'], { LEASEHOLD_ETCD_IMPORT: 'true' })?.mayImport, true)
  t.match(problems('--etcd-import'), /^--etcd-import needs --etcd/)
  t.equal(problems('--etcd', 'a:1', '--dry-run'), '--dry-run needs --etcd-import')
})

t.test('--etcd rejects other values, and never echoes a password', async (t) => {
  for (const text of [
    ' ',
    ',',
    'a:1,',
    'a:1,,b:2',
    '2379',
    'a:0',
    'a:65536',
    'http://',
    'unix://a:1',
    'a:1?x',
    '::1',
    '1.2.3.999',
  ])
    t.match(problems('--etcd', text), /^--etcd expects etcd's client URLs/, `"${text}"`)
  t.match(problems('--etcd', ''), /must not be empty/)
  t.match(problems('--etcd', 'http://a:1,https://b:1'), /mixes http:\/\/ and https:\/\//)
  for (const text of ['http://a:1/v3', 'a:1/leasehold/'])
    t.match(problems('--etcd', text), /without a path.*--etcd-prefix/)
  for (const argv of [
    ['http://root:hunter2@a:1'],
    ['a:1', '--etcd-user', 'root:hunter2', '--etcd-password-file', 'f'],
  ]) {
    t.match(problems('--etcd', ...argv), /--etcd-password-file/)
    t.notMatch(problems('--etcd', ...argv), /hunter2/)
  }
})

t.test('every etcd flag can come from the environment or from --config', async (t) => {
  const texts = { etcd: 'a:1', 'etcd-prefix': '/p/', 'etcd-ca': 'ca', 'etcd-cert': 'cert', 'etcd-key': 'key' }
  const given = {
    ...texts,
    'etcd-user': 'u',
    'etcd-password-file': 'pw',
    'etcd-quota-bytes': 2 ** 33,
    'etcd-compact': true,
  }
  const files = { caFile: 'ca', certFile: 'cert', keyFile: 'key', passwordFile: 'pw' }
  const expected = {
    endpoints: ['https://a:1'],
    prefix: '/p/',
    ...files,
    user: 'u',
    quotaBytes: 2 ** 33,
    compact: true,
  }
  const env = Object.entries(given).map(([key, value]) => [
    `LEASEHOLD_${key.toUpperCase().replaceAll('-', '_')}`,
    `${value}`,
  ])
  t.strictSame(etcdOf([], Object.fromEntries(env)), expected)
  const config = join(scratch(t), 'config.json')
  writeFileSync(config, JSON.stringify(given))
  t.strictSame(etcdOf(['--config', config]), expected)
})

t.test('conflicting and incomplete flags are usage errors', async (t) => {
  for (const [line, message] of [
    ['--etcd-prefix /p/', /^--etcd-prefix needs --etcd/],
    ['--etcd-compact', /^--etcd-compact needs --etcd/],
    ['--etcd a:1 --cluster n1=127.0.0.1:7421', /^--cluster cannot be used with --etcd/],
    ['--etcd a:1 --auto-replace', /^--auto-replace cannot be used with --etcd/],
    ['--etcd a:1 --etcd-cert c', /^--etcd-key is missing/],
    ['--etcd a:1 --etcd-key k', /^--etcd-cert is missing/],
    ['--etcd a:1 --etcd-user u', /^--etcd-password-file is missing/],
    ['--etcd a:1 --etcd-password-file p', /^--etcd-user is missing/],
    ['--etcd http://a:1 --etcd-ca c', /^--etcd-ca has no effect on http:/],
    ['--etcd a:1 --etcd-prefix /p/\r', /^--etcd-prefix expects printable text/],
    ['--etcd a:1 --listen 127.0.0.1:65535', /no port after --listen/],
    ['--etcd a:1 --listen 0.0.0.0:7420 --insecure', /wildcard peer address 0\.0\.0\.0:7421: set --peer-advertise/],
    ['--etcd a:1 --peer-listen [::0]:7421 --insecure', /wildcard peer address/],
    ['--etcd a:1 --peer-advertise 0.0.0.0:7421', /^--peer-advertise must be an address that other members can reach/],
    ['--etcd a:1 --peer-advertise b:0', /^--peer-advertise must be an address/],
    ['--etcd a:1 --listen 127.0.0.1:0 --peer-advertise b:1', /needs a --peer-listen port other than 0/],
    ['--etcd a:1 --listen 10.0.0.1:7420 --tls-cert c --tls-key k', /^--peer-listen 10\.0\.0\.1:7421 can be reached/],
    ['--peer-advertise b:1', /^--peer-advertise needs --peer-listen or --etcd/],
    ['--peer-advertise b:1 --cluster n1=127.0.0.1:7421', /^--peer-advertise cannot be used with --cluster/],
  ] as const)
    t.match(problems(...line.split(' ')), message, line.trim())
})

t.test('on etcd, the peer port follows the client port unless it is given', async (t) => {
  const peeringOf = (line: string) => parsePeering(settingsOf(`--etcd a:1 ${line}`.split(' ')))
  t.match(peeringOf('--listen [::1]:9000'), { listen: { host: '::1', port: 9_001 }, advertised: '[::1]:9001' })
  t.same(peeringOf('--listen 127.0.0.1:0').listen, { host: '127.0.0.1', port: 0 })
  t.equal(peeringOf('--peer-listen 127.0.0.1:9100').advertised, '127.0.0.1:9100')
  const container = peeringOf('--listen 0.0.0.0:7420 --peer-advertise pod-1:17421 --insecure')
  t.match(container, { listen: { host: '0.0.0.0', port: 7_421 }, advertised: 'pod-1:17421' })
})

t.test('unusable credential files are reported at startup, with their flag', async (t) => {
  const folder = scratch(t)
  const file = (name: string, text: string): string => {
    writeFileSync(join(folder, name), text)
    return join(folder, name)
  }
  const authority = new CertificateAuthority('etcd')
  const [own, other] = [authority.issue('own', { uses: ['client'] }), authority.issue('other')]
  const good = { caFile: file('ca', authority.cert), certFile: file('cert', own.cert), keyFile: file('key', own.key) }
  const check = (files: object) => checkEtcdCredentials({ ...good, ...files }, Date.now())
  await t.resolves(check({ passwordFile: file('password', 'pässword\n') }))
  await t.rejects(check({ caFile: good.keyFile }), /key: .*\(--etcd-ca\)$/)
  await t.rejects(check({ certFile: folder }), /is a directory \(--etcd-cert\)$/)
  await t.rejects(check({ keyFile: file('other', other.key) }), /other.*\(--etcd-cert and --etcd-key\)$/)
  await t.rejects(check({ passwordFile: file('empty', '\n') }), /empty: is empty \(--etcd-password-file\)$/)
  const [data, missing] = [join(folder, 'data'), join(folder, 'missing')]
  const outcome = await leasehold([
    'serve',
    '--data',
    data,
    ...PORT,
    '--etcd',
    await brokenEtcd(),
    '--etcd-ca',
    missing,
  ])
  t.match(outcome, { code: 1, err: `leasehold: ${missing}: no such file (--etcd-ca)\n` })
  t.notOk(existsSync(data), 'no directory is created')
})

/** The address of a server that drops every connection. */
async function brokenEtcd(): Promise<string> {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  await once(server.unref(), 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const LIST_MODULES = new URL('../../../packaging/list-sources.child.js', import.meta.url).href

t.test('the gRPC libraries are loaded only with --etcd', async (t) => {
  const modulesAfter = async (event: string, ...flags: string[]): Promise<string> => {
    const args = ['serve', '--data', scratch(t), '--listen', '127.0.0.1:0', ...flags]
    const server = startLeasehold(args, {}, { nodeFlags: ['--import', LIST_MODULES] })
    t.teardown(() => server.child.kill('SIGKILL'))
    await server.waitForOutput(`"event":"${event}"`)
    server.child.kill('SIGTERM')
    return (await server.done).err
  }
  const [onRaft, onEtcd] = await Promise.all([
    modulesAfter('serving'),
    modulesAfter('etcd request failed', '--etcd', await brokenEtcd()),
  ])
  t.match(onRaft, /node_modules\/fastify/)
  t.notMatch(onRaft, /node_modules\/(@grpc|protobufjs)/)
  t.match(onEtcd, /node_modules\/@grpc/)
})

t.test('dev --etcd explains what it needs', async (t) => {
  const folder = scratch(t)
  const outcome = await leasehold(['dev', '--etcd', '--data', folder], { PATH: folder })
  t.match(outcome, { code: 1, err: /^leasehold: --etcd needs the etcd program on the PATH: install etcd/ })
  t.match(await inProcess(['dev', '--etcd', '--members', '4']), { code: 2, err: /with --etcd, the maximum is 3/ })
  t.match(await inProcess(['dev', '--etcd', '--port', '65525']), { code: 2, err: /not enough ports/ })
})

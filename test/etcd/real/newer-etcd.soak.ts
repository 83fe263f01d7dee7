/**
 * Runs every test on a real etcd again, on a 3.5 release that reports its status only to the root role. To run one file
 * on it, put `~/.cache/leasehold-etcd-3.5/bin` first on the PATH.
 */
import { spawnSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { homedir } from 'node:os'
import { basename, delimiter, join } from 'node:path'
import t from '#tap'
import { kindOf } from '../../runner/files.js'

const BIN = join(homedir(), '.cache/leasehold-etcd-3.5/bin')
const SOURCES = new URL('../../../etcd/real/', import.meta.url)
const SELF = basename(import.meta.url, '.js')

const versionOf = (program: string): string =>
  /^etcd Version: (\S+)/.exec(spawnSync(program, ['--version'], { encoding: 'utf8' }).stdout ?? '')?.[1] ?? 'none'

const usual = versionOf(process.env.ETCD_PROGRAM ?? 'etcd')
const has35 = versionOf(join(BIN, 'etcd')) !== 'none'
const skip = has35 ? false : 'needs etcd 3.5: run scripts/install-test-tools.sh'
const onPath = versionOf('etcd')
const needs34 = `needs etcd 3.4 as the default, and found ${usual}`

t.test('the other files run on etcd 3.4', { skip: usual.startsWith('3.4.') ? false : needs34 }, async (t) => {
  t.equal(onPath, usual, 'also those that start etcd by its name')
})

// Child processes and scripts find etcd, etcdctl and etcdutl there too. The harness reads these when it is imported.
process.env.PATH = `${BIN}${delimiter}${process.env.PATH}`
process.env.ETCD_PROGRAM = join(BIN, 'etcd')
const { enableAuth, etcdctl, PASSWORD, startEtcd, USER } = await import('./deployment.js')

t.test('the tests on etcd 3.5 get a release that denies its status to other users', { skip }, async (t) => {
  const etcd = await startEtcd(t, { flags: ['--bcrypt-cost', '4'] })
  await enableAuth(etcd)
  t.match(await etcdctl(etcd, '--user', 'root:root', 'endpoint', 'status'), /, 3\.5\.\d+,/)
  await t.rejects(etcdctl(etcd, '--user', `${USER}:${PASSWORD}`, 'endpoint', 'status'), /permission denied/)
})

const files = readdirSync(SOURCES).filter((file) => kindOf(file) !== undefined && !file.startsWith(SELF))
for (const file of has35 ? ['../contract.long.ts', ...files] : [])
  await import(new URL(file.replace(/\.ts$/, '.js'), import.meta.url).href)

/**
 * Runs each shell block of the repository's Markdown that writes a file, in folders that already have its files. Only
 * OpenSSL and a few file utilities are real. Absolute paths lead into the folder.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { createPrivateKey, X509Certificate } from 'node:crypto'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import t, { type Test } from '#tap'
import { inProcess, scratch } from '../../support/process.js'
import { HANG_MS } from '../../support/until.js'
import { blocksOf } from './blocks.js'
import { manualPages, ROOT } from './pages.js'
import { opensslMissing } from './walk.js'

const WRITES = /(?<![-=<>\d&])> ?(?!\/dev\/null)["$\w/]|\b(?:openssl|cp|mv|tee|snapshot save) |(?:^|[;&|] )install /m
/** A name in a block that may be a key, a certificate, settings or a backup. */
const NAMED = /(?<![\w$/.*-])[\w-]+(?:\/[\w-]+)*\.(?:key|crt|pem|env|json|ya?ml|conf|backup|snapshot|secret)\b/g
/** What a block may replace: the output of its own programs, and its sample script. */
const DISPOSABLE = /\.(?:log|pid|txt)$|^report\.sh$/
const REAL = ['openssl', 'cat', 'chmod', 'cp', 'install', 'ls', 'mkdir', 'mktemp', 'mv', 'rm', 'tee', 'touch', 'tr']
/** Any other program succeeds without an effect, except for these commands, which overwrite their targets. */
const STUBS = `
command_not_found_handle() { :; }
kill() { :; }
etcdctl() { if [ "$1 $2" = 'snapshot save' ]; then (umask 077; echo new > "$3"); fi; }
docker() {
  if [ "$1 $2" = 'compose cp' ]; then
    local to=$4; if [ -d "$to" ]; then to=$to/\${3##*/}; fi
    mkdir -p "$to" && (umask 077; echo new > "$to/admin.key")
  fi
}`
const SURVIVED = 'the shell is still usable'
const skip = opensslMissing()

type Files = Readonly<Record<string, string>>

const pages = [...manualPages(), 'CONTRIBUTING.md', 'python/README.md']
/** A block whose note is a file name is a script, and is not pasted into a shell. */
const blocks = pages.flatMap((page) =>
  blocksOf(fs.readFileSync(join(ROOT, page), 'utf8'))
    .filter(({ language, note }) => language === 'sh' && !note.includes('.'))
    .map(({ text, line }) => ({ at: `${page}:${line}`, text })),
)

function createPath(t: Test): string {
  const folder = scratch(t)
  const found = execFileSync('bash', ['-c', `type -P ${REAL.join(' ')} bash`], { encoding: 'utf8' })
  for (const path of found.trim().split('\n')) fs.symlinkSync(path, join(folder, path.split('/').at(-1)!))
  return folder
}

/** Runs the block in a new folder with the given files, and returns the folder and the files that it then has. */
function run(t: Test, PATH: string, block: string, before: Files): { folder: string; after: Files } {
  const folder = scratch(t)
  const system = scratch(t)
  fs.cpSync(join(ROOT, 'deploy/systemd'), join(system, 'opt/leasehold/deploy/systemd'), { recursive: true })
  for (const path of ['etc/systemd/system', 'etc/leasehold', ...Object.keys(before).map(dirname)])
    fs.mkdirSync(join(folder, path), { recursive: true })
  for (const [name, text] of Object.entries(before)) fs.writeFileSync(join(folder, name), text)
  const text = block.replaceAll(
    /(?<=[\s='"<>])\/(?!dev\/)(?=([a-z]+)\b)/g,
    (_, top) => `${top === 'opt' ? system : folder}/`,
  )
  const script = `umask 022${STUBS}\n${text}\nwait; false; echo ${SURVIVED}`
  const env = { PATH, HOME: folder, TMPDIR: system }
  const { stdout, stderr } = spawnSync('bash', ['-c', script], { cwd: folder, env, encoding: 'utf8', timeout: HANG_MS })
  if (!stdout.includes(SURVIVED)) t.fail('the block ends the shell, or makes a later failure end it', { stderr })
  const names = fs
    .readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => !DISPOSABLE.test(name) && fs.statSync(join(folder, name)).isFile())
  return { folder, after: Object.fromEntries(names.map((name) => [name, fs.readFileSync(join(folder, name), 'utf8')])) }
}

/** Why a client that verifies like Python 3.13 rejects the certificate, or '' if it does not. */
function strictError(folder: string, name: string, purpose: 'sslserver' | 'sslclient'): string {
  const args = ['verify', '-x509_strict', '-purpose', purpose, '-CAfile', join(dirname(name), 'ca.crt'), name]
  const { status, stdout, stderr } = spawnSync('openssl', args, { cwd: folder, encoding: 'utf8' })
  return status === 0 ? '' : `failed: ${stdout}${stderr}`
}

const isCertificate = (text: string): boolean => text.startsWith('-----BEGIN CERTIFICATE')

t.test('no block ends the shell that it is pasted into', async (t) => {
  const ending = blocks.filter(({ text }) => /^(?:set -[a-z]*e|exit\b|[^\s(][^(\n]*(?:\|\||&&|;) exit\b)/m.test(text))
  t.same(ending, [])
})

const writers = blocks.filter(({ text }) => WRITES.test(text))
t.ok(
  writers.some(({ text }) => text.includes('openssl req')),
  'the blocks that write files include one that creates certificates',
)

for (const { at, text } of writers) {
  t.test(`${at} keeps existing files`, { skip }, async (t) => {
    const PATH = createPath(t)
    const { folder, after: created } = run(t, PATH, text, {})
    for (const [name, content] of Object.entries(created)) {
      if (/\.(?:key|secret|snapshot)$|jwks/.test(name))
        t.equal(fs.statSync(join(folder, name)).mode & 0o777, 0o600, `only its owner can read ${name}`)
      if (isCertificate(content) && !new X509Certificate(content).ca)
        for (const purpose of ['sslserver', 'sslclient'] as const)
          t.equal(strictError(folder, name, purpose), '', `${name} passes strict verification as ${purpose}`)
    }

    // The comment reveals a file that was written again with the same content.
    const edited = Object.entries(created).map(([name, content]) => [name, `${content}\n# edited\n`] as const)
    const named = (text.match(NAMED) ?? []).map((name) => [name, `# the operator's ${name}\n`] as const)
    for (const existing of [named, edited, ...edited.map((file) => [file])]) {
      const before = Object.fromEntries(existing)
      const { after } = run(t, PATH, text, before)
      // A file that was moved away, as an old data directory is, still exists.
      const isKept = (name: string): boolean => Object.values(after).includes(before[name]!)
      const given = `given ${Object.keys(before).join(', ') || 'no file'}`
      t.same(
        Object.keys(before).filter((name) => !isKept(name)),
        [],
        `${given}, none is overwritten`,
      )
      for (const [name, content] of Object.entries(after)) {
        const keyName = name.replace(/\.crt$/, '.key')
        if (!(keyName in created) || !name.endsWith('.crt') || (name in before && keyName in before)) continue
        if (name in before) t.notOk(keyName in after, `${given}, ${name} gets no new key`)
        else
          t.ok(new X509Certificate(content).checkPrivateKey(createPrivateKey(after[keyName]!)), `${name} has its key`)
      }
    }
  })
}

t.test('the certificates of dev --secure', { skip }, async (t) => {
  const data = scratch(t)
  const folder = join(data, 'secure')
  const prepare = () => inProcess(['dev', '--secure', '--prepare', '--data', data])
  t.match(await prepare(), { code: 0 })
  t.equal(strictError(folder, 'members.crt', 'sslserver'), '')
  for (const name of ['members.crt', 'client.crt']) t.equal(strictError(folder, name, 'sslclient'), '')

  const own =
    'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=own -keyout ca.key -out ca.crt'
  execFileSync('openssl', own.split(' '), { cwd: folder, stdio: 'ignore' })
  const read = (): string[] => ['ca.crt', 'members.key'].map((name) => fs.readFileSync(join(folder, name), 'utf8'))
  const before = read()
  t.match(await prepare(), { code: 0 })
  t.same(read(), before, "the operator's own CA is kept, although it expires soon")
  fs.rmSync(join(folder, 'client.key'))
  t.match(await prepare(), { code: 1, err: /did not create ca\.crt, and will not replace it: add client\.key/ })
  t.same(read(), before, 'and although a file is missing')
})

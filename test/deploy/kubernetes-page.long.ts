/** The commands of the Kubernetes page keep what a reader already has. kubectl and Helm are stubs; the soak has real ones. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'
import t from '#tap'
import { scratch } from '../support/process.js'
import { snippet } from './envoy.js'
import { programsMissing, runProgram } from './programs.js'
import { objectOf, render } from './render.js'

const PAGE = 'docs/run/kubernetes.md'
const skip = programsMissing('openssl')
const hasHelm = !programsMissing('helm')

/** Both print their arguments to stderr, and a result to stdout, as if the release were installed. */
const STUBS = 'kubectl() { echo "kubectl $*" >&2; echo found; }; helm() { echo "helm $*" >&2; echo found; }'

/** Runs the block that contains `part`. As in an interactive shell, a failed command does not end it. */
const paste = (folder: string, part: string) =>
  runProgram(['bash', '-c', `cd "$0" || exit\n${STUBS}\n${snippet(part, 0, PAGE)}`, folder])

const filesIn = (folder: string) =>
  readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => [name, readFileSync(join(parentPath, name), 'utf8')])

t.test('the certificates pass strict verification, and replace no file', { skip }, async (t) => {
  const folder = scratch(t)
  writeFileSync(join(folder, 'ca.key'), 'mine')
  await paste(folder, 'openssl req')
  t.equal(readFileSync(join(folder, 'ca.key'), 'utf8'), 'mine')
  const [ca, cert] = ['ca.crt', 'tls.crt'].map((name) => join(folder, 'leasehold-tls', name)) as [string, string]
  for (const purpose of ['sslserver', 'sslclient'])
    t.match(await runProgram(['openssl', 'verify', '-x509_strict', '-purpose', purpose, '-CAfile', ca, cert]), {
      code: 0,
    })
  const before = filesIn(folder)
  t.notMatch((await paste(folder, 'openssl req')).stderr, /kubectl/, 'a second run stops')
  t.same(filesIn(folder), before)
})

t.test('a restore keeps saved values, and the volumes of an installed release', async (t) => {
  const folder = scratch(t)
  t.match((await paste(folder, '> installed.yaml')).stderr, /helm uninstall/)
  writeFileSync(join(folder, 'installed.yaml'), 'mine')
  t.notMatch((await paste(folder, '> installed.yaml')).stderr, /delete|uninstall/)
  t.same(filesIn(folder), [['installed.yaml', 'mine']])
  const { stderr } = await paste(folder, 'pvc/data-')
  t.match(stderr, /still installed/)
  t.notMatch(stderr, /delete/)
})

t.test(
  'the install on PostgreSQL mounts only Secrets that the page creates',
  { skip: hasHelm ? false : 'needs helm' },
  async (t) => {
    const block = (part: string): string => snippet(part, 0, PAGE)
    const values = { ...parse(block('adminKeySecret')), ...parse(block('mode: postgres')) }
    const { spec } = objectOf(await render(values), 'StatefulSet')
    t.same([spec.replicas, spec.volumeClaimTemplates], [2, undefined], 'two members without volumes')
    const namesIn = (text: string, pattern: RegExp): string[] =>
      [...text.matchAll(pattern)].map(([, name]) => name!).sort()
    t.same(
      namesIn(JSON.stringify(spec.template.spec.volumes), /"secretName":"([^"]+)"/g),
      namesIn(block('openssl req') + block('password=postgres.secret'), /create secret generic (\S+)/g),
    )
  },
)

/** TypeScript programs that compiled against a release compile against today's package. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join, posix } from 'node:path'
import { API } from 'typescript/unstable/sync'
import t from '#tap'
import { RELEASES, releasedText } from './releases.js'
import { breaksBetween, type Rules } from './types-breaks.js'
import { CHANGES } from './types-changes.js'
import type { ReleasedTypes } from './types-write.js'

const RULES: Rules = {
  internal: [
    // Only the library can supply their arguments.
    ...['Client.constructor', 'LeaseClient.constructor', 'Quota.[INTERNALS]', 'TestNetwork.forget'],
    // Its symbol is not exported.
    'Client.[BREAKER]',
    // Their types are the server's, which are not public.
    ...['Acceptor.accept', 'TestCluster.disk', 'TestMember.accept', 'TestMember.replica', 'TestMember.start'],
    ...['FaultInjection.log', 'FaultInjection.replica', 'Tampering.log', 'Tampering.replica'],
  ],
  openUnions: ['ErrorCode', 'LossReason', 'ChainedEvent.type', 'ChainedEvent.cause'],
}

/** Members that the release of `format` changed, and on which its own programs depend. Add no more. */
const RELEASED_CHANGES: readonly (readonly [format: number, ...members: string[]])[] = [
  // Required fields were added to results, so older fixtures lack them.
  [3, 'QuotaInfo.plans', 'QuotaSpec.plans'],
  [4, 'LeaseInfo.holderCount', 'LeaseInfo.holders', 'QuotaInfo.pausedMs', 'ShardWorker.meta'],
  [4, 'PoolInfo.cordoned', 'PoolInfo.metaBytesMax', 'PoolInfo.sizedTenants', 'PoolInfo.sizedTenantsMax'],
  [4, 'PoolSpec.metaBytesMax', 'PoolSpec.sizedTenantsMax'],
  [6, 'KeyUsage.cleared', 'KeyUsage.clearedReserved', 'KeyUsage.plans', 'KeyUsage.reserved', 'UsagePage.usage'],
  [6, 'ServingWorker.ensure'],
  // Results gained values, which an exhaustive `switch` must handle.
  [4, 'ShardWorker.state', 'Taken.how', 'TryTaken.reason'],
  // Arguments gained forms, which a program's own Limiter or Fence must handle: days, and tokens that are not numbers.
  [3, 'Limiter.admit(options).timeout', 'TakeOptions.timeout'],
  [6, 'Fence.check(token)'],
  // Only the library called these methods.
  [4, 'Watch.failed', 'Watch.opened', 'Watch.opening'],
  // The default operation may also be a deletion.
  [3, 'levelFenceStore<Operation>'],
  // The brand was renamed. It was never exported.
  [5, 'ChainedEvent.seq', 'LeaseEvent.seq'],
  // The result follows the handler's. It is still a Response for older handlers, which the comparison cannot infer.
  [5, 'rateLimitFetch()()()'],
]

/** Inside the repository, where `leasehold` is today's package. */
const folder = t.testdir()

function write(path: string, text: string): string {
  const file = join(folder, path)
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text)
  return file
}

const releases = RELEASES.map(({ version, format }) => {
  const { entryPoints, files } = JSON.parse(releasedText(format, 'types.json')) as ReleasedTypes
  for (const [path, text] of Object.entries(files)) write(`${version}/node_modules/@leasehold/${path}`, text)
  const reexport = (specifier: string) => write(`${version}/${specifier}.d.mts`, `export * from '${specifier}'`)
  const pairs = entryPoints.map((subpath) =>
    ['@leasehold/client', 'leasehold'].map((name) => reexport(posix.join(name, subpath))),
  )
  return { version, format, pairs }
})

const changes = CHANGES.map(([declarations, ...expected], at) => {
  const text = (side: number) => `${declarations.replace(/«(.*?)»«(.*?)»/g, `$${side}`)}\nexport {}`
  return { declarations, expected, pair: [1, 2].map((side) => write(`changes/${at}-${side}.d.mts`, text(side))) }
})

const compilerOptions = {
  strict: true,
  exactOptionalPropertyTypes: true,
  module: 'nodenext',
  lib: ['es2023'],
  types: ['node'],
  // Otherwise a release's imports would resolve to today's server.
  paths: { '@leasehold/server*': [write('empty.d.mts', 'export {}')] },
}
const config = write('tsconfig.json', JSON.stringify({ compilerOptions }))
const compiler = new API({ cwd: folder })
t.teardown(() => compiler.close())
const { checker, program } = compiler.updateSnapshot({ openProjects: [config] }).getProject(config)!

function breaksOf(pairs: string[][], rules: Rules): string[] {
  const load = (file: string) => checker.getSymbolAtLocation(program.getSourceFile(file)!)!
  return breaksBetween(
    checker,
    pairs.map(([before, after]) => [load(before!), load(after!)]),
    rules,
  )
}

t.test('the comparison finds each kind of break, and allows additions', async (t) => {
  for (const { declarations, expected, pair } of changes)
    t.same(breaksOf([pair], { internal: ['C.internal'], openUnions: ['Open'] }), expected, declarations)
})

t.test("the types are compatible with each release's", async (t) => {
  const concerns = (found: string, member: string) => found.startsWith(`${member} `) || found.startsWith(`${member}.`)
  for (const { version, format, pairs } of releases) {
    const breaks = breaksOf(pairs, RULES)
    const changedLater = RELEASED_CHANGES.flatMap(([since, ...members]) => (since > format ? members : []))
    const changedNext = RELEASED_CHANGES.flatMap(([since, ...members]) => (since === format + 1 ? members : []))
    const unexpected = breaks.filter((found) => !changedLater.some((member) => concerns(found, member)))
    const unneeded = changedNext.filter((member) => !breaks.some((found) => concerns(found, member)))
    t.same(unexpected, [], `programs of ${version} compile`)
    t.same(unneeded, [], `every exception for ${version} is still needed`)
  }
})

/** `leasehold apply`: directories, reordered lists, plans that keys are assigned to, and quotas that are in use. */
import { mkdirSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t from '#tap'
import { scratch } from '../../../support/process.js'
import { applyCluster } from '../support/apply-cluster.js'

const quota = (name: string): string => `quotas: {${name}: {rate: 1/s}}`

function writeTree(root: string, files: Readonly<Record<string, string>>): string {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(root, name)), { recursive: true })
    writeFileSync(join(root, name), content)
  }
  return root
}

t.test('a directory is read in depth, without hidden files and those of other types', async (t) => {
  const { run } = await applyCluster(t)
  const root = writeTree(scratch(t), {
    'a.yaml': quota('a/1'),
    'team/b.YML': quota('a/2'),
    'c.json': '{"quotas": {"a/3": {"rate": "1/s"}}}',
    '.hidden.yaml': quota('a/1'),
    '.git/x.yaml': '[',
    'a.yaml~': quota('a/1'),
  })
  symlinkSync(root, join(root, 'team/loop'))
  const { code, out, err } = await run('apply --prune a/', root)
  t.strictSame([code, out.split('\n').sort()], [0, ['', '3 created', ...[1, 2, 3].map((n) => `created quota a/${n}`)]])
  t.equal(err, `leasehold: ${root}/a.yaml~ is ignored: its name does not end in .yaml, .yml or .json\n`)
  writeTree(root, { 'team/again.yaml': quota('a/1') })
  const twice = `${root}/team/again.yaml:1:10: quota a/1: is defined twice; first at ${root}/a.yaml:1:10`
  t.equal((await run('apply', root)).err.split('\n')[0], twice)
})

t.test('a mounted ConfigMap is read once, and never in part', async (t) => {
  const { run, writes } = await applyCluster(t)
  const root = writeTree(scratch(t), {
    '..v1/a.yaml': quota('a'),
    '..v2/a.yaml': quota('a'),
    '..v2/b.yaml': quota('b'),
  })
  symlinkSync('..v1', join(root, '..data'))
  symlinkSync('..data/a.yaml', join(root, 'a.yaml'))
  t.equal((await run('apply', root)).out, 'created quota a\n1 created\n')
  symlinkSync('..v2', join(root, '..data_tmp'))
  renameSync(join(root, '..data_tmp'), join(root, '..data'))
  const { code, err } = await run('apply', root)
  t.strictSame([code, writes.length], [2, 1], 'the kubelet has yet to link the new file')
  t.match(err, /b\.yaml is missing/)
  symlinkSync('..data/b.yaml', join(root, 'b.yaml'))
  t.equal((await run('apply', root)).out, 'created quota b\n1 created\n')
})

t.test('nothing is pruned because of an empty directory, an empty file or a broken link', async (t) => {
  const { run, apply, state } = await applyCluster(t)
  await apply(quota('a'))
  const empty = scratch(t)
  const other = writeTree(scratch(t), { 'b.yaml': quota('b') })
  const broken = writeTree(scratch(t), { 'b.yaml': quota('b') })
  symlinkSync('missing', join(broken, 'team'))
  const cases: [operands: string[], problem: RegExp][] = [
    [[empty], /has no \.yaml, \.yml or \.json files, so --prune is refused/],
    [[other, empty], /has no \.yaml, \.yml or \.json files, so --prune is refused/],
    [[writeTree(scratch(t), { 'a.yaml': '', 'b.yaml': quota('b') })], /a\.yaml: is empty, so --prune is refused/],
    [[broken], /team is missing, or is a link to a missing file/],
  ]
  for (const [operands, problem] of cases) {
    const { code, err } = await run('apply --prune a', ...operands)
    t.strictSame([code, problem.test(err), state.quota('a') !== null], [2, true, true], err)
  }
  const { code, err } = await run('apply', empty)
  t.strictSame([code, err], [0, `leasehold: ${empty} has no .yaml, .yml or .json files\n`])
})

t.test('a rule with an empty prefix is refused', async (t) => {
  const { apply } = await applyCluster(t)
  const result = await apply('roles: {r: {rules: [{prefix: "", verbs: [lease:hold]}]}}')
  t.match(result, { code: 2, err: /is empty; omit it to match all names/ })
})

t.test('the order of a list is not a difference', async (t) => {
  const { apply, writes, enableAuthentication } = await applyCluster(t)
  await enableAuthentication()
  const file = (order: (...items: string[]) => string, verb = 'lease:hold') => `
quotas:
  a: {rate: [${order('1/s', '9/h')}]}
  b: {rate: 1/s, per-key: true, plans: {${order(`x: [${order('2/s', '8/h')}]`, 'y: 1/s')}}, keys: {${order('k: a', 'l: a')}}}
roles:
  r:
    rules: [${order(`{prefix: a, verbs: [${order('lease:read', verb)}]}`, '{prefix: b, verbs: [quota:take]}')}]
    principals: [${order('p', 'q')}]`
  const reversed = (...items: string[]) => items.reverse().join(', ')
  t.equal((await apply(file((...items) => items.join(', ')))).code, 0)
  t.equal((await apply(file(reversed), '--check')).code, 0)
  t.strictSame([(await apply(file(reversed))).out, writes], ['no changes\n', []])
  t.equal((await apply(file(reversed, 'lease:operate'), '--check')).code, 1)
})

t.test('removing a plan that keys are assigned to must be stated, and --strict refuses even that', async (t) => {
  const { apply, ok, writes, state } = await applyCluster(t)
  const plans = (...names: string[]) =>
    `quotas: {users: {rate: 1/s, per-key: true, plans: {${names.map((name) => `${name}: 9/s`)}}}}`
  await apply(plans('pro', 'free', 'constructor'))
  for (const line of ['a --plan free', 'a --plan pro', 'b --plan pro', 'c --plan constructor'])
    await ok(`quota key users ${line}`)
  t.match(await apply(plans('free', 'constructor')), { code: 2, err: /omits the plan pro; .* "pro: none"/ })
  const without = (name: string, content: string) => content.replace('plans: {', `plans: {${name}: none, `)
  const removals: [content: string, problems: string[]][] = [
    [
      without('pro', plans('premium', 'constructor')),
      ["pro has 2 assigned keys; removing it leaves them at the quota's own limits"],
    ],
    [
      without('constructor', plans('pro')),
      ["constructor has 1 assigned key; removing it leaves them at the quota's own limits"],
    ],
    [
      'quotas: {users: {rate: 1/s, per-key: false, plans: {}}}',
      ['pro has 2 assigned keys; turning off', 'constructor has 1 assigned key; turning off'],
    ],
    [
      'quotas: {}',
      ['pro has 2 assigned keys; deleting the quota', 'constructor has 1 assigned key; deleting the quota'],
    ],
  ]
  for (const [content, problems] of removals) {
    const expected = problems.map((problem) => `leasehold: warning: quota users: plan ${problem}`)
    const { code, err } = await apply(content, '--prune', 'u*', '--dry-run')
    const lines = err.trimEnd().split('\n')
    t.strictSame([code, lines.map((line, at) => line.slice(0, expected[at]?.length))], [0, expected])
    const strict = await apply(content, '--prune', 'u*', '--strict')
    t.strictSame([strict.code, strict.err.includes(problems[0]!), writes], [2, true, []])
  }
  const unused = await apply(plans('pro', 'constructor'), '--strict')
  t.strictSame([unused.code, unused.err], [0, ''], 'no key is left on this plan')
  const { code, out } = await apply(without('pro', plans('constructor')), '--json')
  t.strictSame([code, JSON.parse(out).warnings.length, state.keyPlan('users', 'a')], [0, 1, 'pro'])
})

t.test('a quota that is in use moves to another parent', async (t) => {
  const tree = (parent: string, old: string) =>
    `quotas: {old: {rate: 99/d, per-key: ${old}}, new: {rate: 99/d}, q: {rate: 99/d, parent: ${parent}}}`
  const { apply, state, replica } = await applyCluster(t)
  await apply(tree('old', 'false'))
  // Draw again and again, since an allotment may expire before a slow run ends.
  const draw = () => replica.drawing || replica.draw([], [{ quota: 'q', demands: [[1, 1, 1]] }])
  await new Promise((resolve) => draw() && replica.onDrawn(resolve))
  const drawing = setInterval(draw, 1_000)
  const { code, err } = await apply(tree('new', 'true')).finally(() => clearInterval(drawing))
  t.strictSame([code, state.quota('old')!.outstanding, state.quota('new')!.outstanding > 0], [0, 0, true], err)
})

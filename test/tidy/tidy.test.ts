/** Runs the lint rules on the whole repository. Each rule is also run on invalid samples, to show that it can fail. */
import t from 'tap'
import { innocent, judged, planted } from './biome.js'
import { importRule } from './imports.js'
import { ACYCLIC_FOLDERS, importCycles, layerRule } from './layers.js'
import { dependencyRule, differing, undeclared } from './packages.js'
import { astray, leftBehind, misdrawn } from './pages.js'
import type { HouseRule } from './rule.js'
import { leftoverRule, openingRule } from './shape.js'
import { readTree } from './tree.js'
import { wordsRule } from './words.js'

const tree = readTree()
const rules: HouseRule[] = [importRule, layerRule, openingRule, leftoverRule, wordsRule, dependencyRule]

for (const { claim, rule, planted, innocent } of rules) {
  t.test(claim, async (t) => {
    for (const { path, text } of planted) t.not(rule(path, text).length, 0, `rejects ${path}: ${text.slice(0, 60)}`)
    for (const { path, text } of innocent) t.same(rule(path, text), [], `accepts ${path}: ${text.slice(0, 60)}`)
    const found = [...tree].flatMap(([path, text]) =>
      rule(path, text).map(({ line, says }) => `${path}:${line} ${says}`),
    )
    t.same(found, [], 'the repository has no violations')
  })
}

t.test('the listed folders have no import cycle, type imports included', async (t) => {
  t.same(importCycles(tree, ACYCLIC_FOLDERS), [])
  const planted = new Map([
    ['x/a.ts', "import { b } from './inner/b.js'\nimport { c } from './c.js'"],
    ['x/inner/b.ts', "export { c } from '../c.js'"],
    ['x/c.ts', "import type { A } from './a.js'"],
    ['y/a.ts', "import './b.js'\nimport './c.js'"],
    ['y/b.ts', "import './c.js'"],
    ['y/c.ts', ''],
  ])
  t.same(importCycles(planted, ['x/']), ['x/a.ts -> x/inner/b.ts -> x/c.ts -> x/a.ts'])
  t.same(importCycles(planted, ['y/']), [], 'two paths to one file are not a cycle')
})

t.test('Biome rejects the invalid samples and accepts the valid ones', async (t) => {
  const said = await judged([...planted, ...innocent], t.testdir())
  const found = (at: number, says: string) => said[at]!.some((one) => one.includes(says))
  for (const [at, { says, path, text }] of planted.entries()) t.ok(found(at, says), `${path}: ${text.slice(0, 60)}`)
  const all = new Set(planted.map(({ says }) => says))
  for (const [at, { path, text }] of innocent.entries()) {
    const falsely = [...all].filter((says) => found(planted.length + at, says))
    t.same(falsely, [], `accepts ${path}: ${text.slice(0, 60)}`)
  }
})

t.test('the file scan covers the repository and skips generated files', async (t) => {
  for (const path of ['protocol/index.ts', 'server/machine/index.ts', 'client/index.ts', 'package.json', 'README.md']) {
    t.ok(tree.has(path), path)
  }
  t.notOk([...tree.keys()].some((path) => path.includes('node_modules') || path.includes('dist/')))
})

t.test('every workspace declares what it imports', async (t) => {
  for (const workspace of ['protocol', 'server', 'client']) t.same(undeclared(workspace, tree), [])
  const planted = new Map([
    ['client/package.json', '{"name":"@leasehold/client","dependencies":{"ws":"1"}}'],
    ['client/x.ts', "import { LRUCache } from 'lru-cache'\nimport ws from 'ws'\nimport 'node:fs'"],
  ])
  t.same(undeclared('client', planted), ['client/x.ts imports lru-cache'])
})

t.test('the leasehold package declares the dependencies of all workspaces', async (t) => {
  t.same(differing(tree, ['protocol', 'server', 'client']), [])
  const planted = new Map([
    ['package.json', '{"dependencies":{"ws":"1"}}'],
    ['client/package.json', '{"dependencies":{"ws":"2"}}'],
  ])
  t.same(differing(planted, ['client']), ['client depends on ws 2, leasehold on 1'])
})

t.test('links and file names in Markdown pages resolve', async (t) => {
  t.same(astray(tree), [])
  const planted = new Map([
    ['server/x/lease.ts', ''],
    ['docs/a.md', '# A title: `x`\n[here](#a-title-x) [there](b.md) [gone](#gone)'],
    ['README.md', '`server/x/lease.ts`, `lease.ts`\n`lease.ts`, `server/y/`\n```\n[no](link)\n```'],
  ])
  t.same(astray(planted), [
    'docs/a.md:2 links to docs/b.md, which does not exist',
    'docs/a.md:2 docs/a.md has no #gone',
    'README.md:2 names lease.ts, which does not exist',
    'README.md:2 names server/y/, which does not exist',
  ])
})

t.test('pages in a published package link only to files in that package', async (t) => {
  for (const home of ['', 'protocol/', 'server/', 'client/']) t.same(leftBehind(tree, home), [])
  const planted = new Map([
    ['package.json', '{"files":["docs","server/*/README.md"]}'],
    ['README.md', '[one](docs/a.md) [two](server/x/README.md) [three](CHANGELOG.md)'],
    ['CHANGELOG.md', '[four](nowhere.md)'],
  ])
  t.same(leftBehind(planted, ''), ['README.md:1 CHANGELOG.md is not in the package'])
})

t.test('the module table in ARCHITECTURE.md matches the import rules', async (t) => {
  t.same(misdrawn(tree), [])
  const planted = new Map([
    ['server/storage/x.ts', ''],
    ['server/machine/x.ts', ''],
    ['ARCHITECTURE.md', '| [`storage/`](x) | the directory | ports |\n'],
  ])
  t.same(misdrawn(planted), [
    'server/machine imports "-", and its row says "undefined"',
    'server/storage imports "ports; types of machine", and its row says "ports"',
  ])
})

/** Runs the gate's tests of a real etcd, and the manual's recipes, on the pinned etcd instead of the distribution's. */
import './pinned-etcd.js'
import { readFileSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import t from '#tap'
import { compiled, select, testFiles } from '../../runner/files.js'
import { walkAll } from '../../tour/walk.js'

const FOLDER = 'test/etcd/real'
const ELSEWHERE = ['test/etcd/contract.long.ts', 'test/cli/cluster/etcd.long.ts', 'test/cli/serve/dev.long.ts']
const ALL = testFiles()

t.test('every soak file in this folder uses the pinned etcd', async (t) => {
  for (const file of select(ALL, [FOLDER], ['soak']))
    t.equal(/^import .*/m.exec(readFileSync(file, 'utf8'))?.[0], "import './pinned-etcd.js'", file)
})

walkAll(['docs/operations/etcd.md', 'docs/operations/move-to-etcd.md'])
for (const file of select(ALL, [FOLDER, ...ELSEWHERE], ['long'])) await import(pathToFileURL(compiled(file)).href)

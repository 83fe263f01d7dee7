/** Runs the gate's tests of a real etcd, and the manual's recipes, on the pinned etcd instead of the distribution's. */
import './pinned-etcd.js'
import { readFileSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import t from '#tap'
import { walkAll } from '../../../../docs/tour/walk.js'
import { compiled, select, testFiles } from '../../../../support/runner/files.js'

const FOLDER = 'test/server/log/etcd/real'
const ELSEWHERE = [
  'test/server/log/external/contract.long.ts',
  'test/server/cli/cluster/etcd.long.ts',
  'test/server/cli/serve/dev.long.ts',
]
const ALL = testFiles()

t.test('every soak file in this folder uses the pinned etcd', async (t) => {
  for (const file of select(ALL, [FOLDER], ['soak']))
    t.equal(/^import .*/m.exec(readFileSync(file, 'utf8'))?.[0], "import './pinned-etcd.js'", file)
})

walkAll(['docs/appendix/etcd-setup.md'])
for (const file of select(ALL, [FOLDER, ...ELSEWHERE], ['long'])) await import(pathToFileURL(compiled(file)).href)

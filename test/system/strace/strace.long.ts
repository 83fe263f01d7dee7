import { fileURLToPath } from 'node:url'
import t from '#tap'
import { CONNECTIONS, skip, TURNS, traceServer } from './trace-server.js'

const mutantPath = (name: string): string =>
  fileURLToPath(new URL(`../../../system/strace/${name}.mjs`, import.meta.url))

for (const [defect, name] of [
  ['writes without a sync', 'nosync'],
  ['does not wait for its syncs', 'nowait'],
] as const) {
  t.test(`detects a server that ${defect}`, { skip }, async (t) => {
    const { replies, violations } = await traceServer(['--import', mutantPath(name)])
    t.equal(replies, CONNECTIONS * TURNS * 3)
    t.ok(violations.length > 0, `${violations.length} of ${replies} replies without a sync of their own`)
  })
}

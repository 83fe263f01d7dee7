/** Flipped bytes all over a directory, before and after a compaction. */
import { join } from 'node:path'
import t from 'tap'
import { copyDirectory, type Damage, flips } from '../../storage/support/damage.js'
import { compact } from '../../storage/support/pristine.js'
import { SEED } from '../../support/seed.js'
import { endureAll, root, start, stop, written } from '../support/damaged.js'
import type { Server } from '../support/process.js'

const EACH = 30
/** Half a MiB. */
const LEASES = 400

/** Damages spread over all files that are ever read: LevelDB's own log and lock are not. */
function spread(path: string, seed: number): Damage[] {
  const all = flips(path, EACH, seed).filter(({ file }) => !/(LOG|LOG\.old|LOCK|owner)$/.test(file))
  return Array.from({ length: EACH }, (_, at) => all[Math.floor((at * all.length) / EACH)]!)
}

const killed = join(root, 'killed')
const wanted = await written(killed, LEASES)
const compacted = join(root, 'compacted')
copyDirectory(killed, compacted)
const again = (await start(compacted)) as Server
await stop(again, 'SIGTERM')
await compact(compacted)

for (const [what, pristine, seed] of [
  ['a directory left by kill -9', killed, SEED],
  ['a compacted directory', compacted, SEED + 1],
] as const) {
  t.test(`a flipped byte in ${what}: exactly what was acknowledged, or refused, twice`, (t) =>
    endureAll(t, pristine, wanted, spread(pristine, seed)),
  )
}

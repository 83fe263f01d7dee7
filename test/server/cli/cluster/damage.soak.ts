/** Flips bytes throughout a data directory, before and after compaction, and starts a real server on it. */
import { join } from 'node:path'
import t from '#tap'
import type { Server } from '../../../support/process.js'
import { SEED } from '../../../support/seed.js'
import { copyDirectory, type Damage, flips } from '../../storage/support/damage.js'
import { compact } from '../../storage/support/pristine.js'
import { assertSurvivesDamages, populate, root, start, stop } from '../support/damaged.js'

const EACH = 30
/** About half a MiB of data. */
const LEASES = 400

/** Spreads corruptions over all files that are ever read, which excludes LevelDB's info log and the lock files. */
function spreadDamages(path: string, seed: number): Damage[] {
  const all = flips(path, EACH, seed).filter(({ file }) => !/(LOG|LOG\.old|LOCK|owner)$/.test(file))
  return Array.from({ length: EACH }, (_, at) => all[Math.floor((at * all.length) / EACH)]!)
}

const killed = join(root, 'killed')
const wanted = await populate(killed, LEASES)
const compacted = join(root, 'compacted')
copyDirectory(killed, compacted)
const again = (await start(compacted)) as Server
await stop(again, 'SIGTERM')
await compact(compacted)

for (const [what, pristine, seed] of [
  ['a directory left by kill -9', killed, SEED],
  ['a compacted directory', compacted, SEED + 1],
] as const) {
  t.test(`after a byte flip in ${what}, the server serves exactly the acknowledged data or refuses to start`, (t) =>
    assertSurvivesDamages(t, pristine, wanted, spreadDamages(pristine, seed)),
  )
}

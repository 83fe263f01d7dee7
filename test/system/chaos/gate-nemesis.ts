/** The faults of `npm run chaos -- --gate`: one or two of each family, each injected once into the same cluster. */
import { APPLICATION_FAULTS } from './applications/faults.js'
import { MIXED, NEMESES, type Nemesis } from './nemeses.js'

const PAUSE_MS_MAX = 4_000
/** Short, because most faults of the applications last for about a TTL. */
const TTL_MS = 1_500

export const GATE_FAULTS: readonly Nemesis[] = [
  'kill -9 the leader',
  'pause the leader',
  'isolate the leader',
  'kill -9 all members',
  'kill -9 a follower',
  'one-way partition of leader and follower',
  'fail disk syncs',
].map((name) => {
  const found = NEMESES.find((nemesis) => nemesis.name === name)
  if (found === undefined) throw new Error(`there is no fault named "${name}"`)
  return found
})

/** A nemesis that injects each of `faults` in turn, and meanwhile each fault of the applications. */
export const inTurn = (faults: readonly Nemesis[]): Nemesis => ({
  name: MIXED,
  requires: [],
  injectionsMin: Math.max(faults.length, APPLICATION_FAULTS.length),
  alongside: APPLICATION_FAULTS,
  ttlMs: TTL_MS,
  inject: (cluster, random, _pauseMsMax, turn) =>
    faults[turn % faults.length]!.inject(cluster, random, PAUSE_MS_MAX, turn),
})

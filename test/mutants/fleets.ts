/** Faults of pools: the deal, the pace of the map, and the shards that are kept. */
import type { Mutant } from './mutant.js'

const protocol = (name: string) => [`test/protocol/${name}.test.ts`]
const machine = (name: string) => [`test/machine/${name}.test.ts`]

const deals: readonly Mutant[] = [
  {
    name: 'pools: weights count for nothing',
    claim: 'workers have as many tenants as their weights say',
    find: 'const draw = this.#workerDraws.of(card) / this.#cards[card]!.weight',
    replace: 'const draw = this.#workerDraws.of(card)',
    tests: protocol('deal'),
  },
  {
    name: 'pools: zones are dealt from in the same order for everybody',
    claim: 'shards are what they always were',
    find: 'this.#zoneDraws.order(this.#turns)',
    replace: 'this.#turns.forEach((_, i) => void (this.#turns[i] = i))',
    tests: protocol('deal'),
  },
  {
    name: 'pools: a shard is filled up beyond the replacements',
    claim: 'who is forgotten is never replaced by one beyond the replacements',
    find: 'const hand = shardSize + replacementsMax',
    replace: 'const hand = shardSize + replacementsMax + 1',
    tests: protocol('deal'),
  },
  {
    name: 'pools: a lookback leaves out who came lately',
    claim: 'every shard of the window is in the lookback',
    find: 'if (before(draws[at]! / card.weight, zone) < reach) found.set(',
    replace: 'if (card.steady && before(draws[at]! / card.weight, zone) < reach) found.set(',
    tests: protocol('lookback'),
  },
]

const maps: readonly Mutant[] = [
  {
    name: 'pools: who is forgotten gives its place in the deal to others at once',
    claim: 'a poisonous tenant reaches its shard and the replacements',
    find: 'if (kept.has(worker)) continue',
    replace: 'if (kept.has(worker) && lateMs === 0) continue',
    tests: machine('poolfleets'),
  },
  {
    name: 'pools: who has left keeps a place in the deal',
    claim: 'after a rolling update of a small pool shards are whole',
    find: 'ttlMs === 0 && !disposed',
    replace: 'ttlMs < 0 && !disposed',
    tests: machine('pool-replacement'),
  },
  {
    name: 'pools: a lost zone is forgotten',
    claim: 'the loss of a zone moves nobody',
    find: 'if (late.length === 0 || state.pools.isFrozen(pool)) return',
    replace: 'if (late.length === 0) return',
    tests: machine('poolfleets'),
  },
  {
    name: 'pools: a scale-up enters a tenth at a time',
    claim: 'workers that join in one settle window enter together',
    find: 'const all = state.pools.tracksReplacement || entering',
    replace: 'const all = entering',
    tests: machine('pools'),
  },
  {
    name: 'pools: the last worker that leaves empties the map',
    claim: 'the map is never empty',
    find: 'stays ? WORKER.down : WORKER.forgotten',
    replace: 'stays ? WORKER.forgotten : WORKER.forgotten',
    tests: machine('pools'),
  },
  {
    name: 'pools: who looked and found nothing looks again when it suits him',
    claim: 'who was started anew never parts ways',
    find: 'return Math.max(next, nowMs + 1)',
    replace: 'return Math.max(next, nowMs + 100)',
    tests: machine('poolturns'),
  },
  {
    name: 'pools: a worker whose time is over may check in',
    claim: 'who does not check in has lost its lease',
    find: 'if (worker === null || worker.token !== token || ended(state, worker)) return lost(',
    replace: 'if (worker === null || worker.token !== token) return lost(',
    tests: machine('pools'),
  },
]

const shards: readonly Mutant[] = [
  {
    name: 'pools: sets of places that others have are given again',
    claim: 'no two tenants of the isolated class share more workers than they may',
    find: 'return !this.#taken.has(setOf(set))',
    replace: 'return !this.#taken.has(setOf(set)) || set.length > 0',
    tests: machine('pools'),
  },
  {
    name: 'pools: what was freed stays taken',
    claim: 'what was freed is there for others',
    find: 'inUse.sets.delete(set)',
    replace: 'inUse.sets.has(set)',
    tests: machine('pools'),
  },
]

export const fleetFaults: readonly Mutant[] = [...deals, ...maps, ...shards]

/** Faults of how maps of pools reach clients, and of what clients make of them. */
import type { Mutant } from './mutant.js'

const client = (name: string) => [`test/client/${name}.test.ts`]
const PUBLISHER = ['test/publish/publisher.test.ts']

const published: readonly Mutant[] = [
  {
    name: 'maps: a map is sent where it has changed',
    claim: 'bytes and writes are the same whether nothing, one worker or every worker has changed',
    find: 'const inTurn = turn % everyS === 0',
    replace: 'const inTurn = everyS < second * watcher.delayS || edition !== watcher.edition',
    tests: PUBLISHER,
  },
  {
    name: 'maps: everybody has the same turn',
    claim: 'clients have their turns spread over the second, and their maps over the cadence',
    find: 'slot: phase % slots,',
    replace: 'slot: 0 * phase,',
    tests: PUBLISHER,
  },
  {
    name: 'maps: large ones come as often as small ones',
    claim: 'a pool of any size costs each client 2 KB a second at most',
    find: 'return Math.max(mapEveryMsMin, Math.ceil(',
    replace: 'return Math.min(mapEveryMsMin, Math.ceil(1e9 + ',
    tests: PUBLISHER,
  },
  {
    name: 'maps: states are of the latest map alone',
    claim: 'who has no later map yet hears every second who of his workers is down, or gone',
    find: 'const its = withMap ? edition : watcher.edition',
    replace: 'const its = edition',
    tests: PUBLISHER,
  },
  {
    name: 'maps: who has a map of nobody waits for the next one',
    claim: 'who has a map in which nobody is left is sent the next one within a second, once',
    find: 'is = !hasAnybody(its, now) && hasAnybody(edition, now)',
    replace: 'is = !hasAnybody(its, now) && !hasAnybody(edition, now)',
    tests: PUBLISHER,
  },
  {
    name: 'maps: all who have a map of nobody are sent a large one in the same second',
    claim: 'the new map of a large pool reaches those who have nobody left within seconds, not in one',
    find: '!inTurn && turn % soonS === 0 && isStranded(',
    replace: '!inTurn && turn % soonS < everyS && isStranded(',
    tests: PUBLISHER,
  },
  {
    name: 'maps: who had a map ahead of his turn has it once more',
    claim: 'a map that came ahead of its turn is no map more',
    find: '(watcher.ahead && watcher.edition === edition)',
    replace: '(watcher.ahead && watcher.edition !== edition)',
    tests: PUBLISHER,
  },
  {
    name: 'maps: who does not read is skipped for ever',
    claim: 'a slow reader is closed where it does not read again',
    find: 'if (watcher.skips < this.#limits.skipsMax) return',
    replace: 'if (watcher.skips > 0) return',
    tests: PUBLISHER,
  },
  {
    name: 'maps: what is not read queues up',
    claim: 'who does not read its maps is closed with a reason, and nothing has queued',
    find: 'if (underWay) return false',
    replace: 'if (underWay && frames.length === 0) return false',
    tests: ['test/session/poolwatches.test.ts'],
  },
  {
    name: 'maps: a pool is deleted in silence',
    claim: 'who watches a pool that is deleted is told',
    find: "watcher.reader.ended('POOL_NOT_FOUND',",
    replace: "if (name === '') watcher.reader.ended('POOL_NOT_FOUND',",
    tests: PUBLISHER,
  },
  {
    name: 'maps: released clients are told of pools',
    claim: 'events of pools go to those who say that they know them',
    find: 'access : pools || !isOfPool(event)',
    replace: 'access : pools || !isOfPool(event) || true',
    tests: ['test/session/watches.test.ts'],
  },
  {
    name: 'maps: a member deals by the pool as it was',
    claim: 'a member deals as every client does, by the pool as it is now',
    find: 'known.version === pool.version && known.forgotten === pool.forgotten',
    replace: 'known.version === pool.version',
    tests: ['test/intake/tenant-shards.test.ts'],
  },
]

const held: readonly Mutant[] = [
  {
    name: 'maps: who waits for a pool sits out an earlier refusal',
    claim: 'who waits for a pool that is made only now has its map at once',
    find: 'this.#watch!.hasten()',
    replace: 'if (this.#closed) this.#watch!.hasten()',
    tests: client('pool'),
  },
  {
    name: 'maps: a client goes back to an older one',
    claim: 'a map never makes way for an older one',
    find: 'if (map.epoch < epoch || (map.epoch === epoch && map.version < version))',
    replace: 'if (map.epoch < epoch && map.version < version)',
    tests: client('heldmap'),
  },
  {
    name: 'maps: a client takes an empty one',
    claim: 'a map never makes way for an empty one',
    find: "if (map.workers.length === 0) return 'empty'",
    replace: "if (map.workers.length < 0) return 'empty'",
    tests: client('heldmap'),
  },
  {
    name: 'maps: states are taken that belong to another one',
    claim: 'states belong to the map of their digest, and never go back',
    find: 'if (held?.digest !== states.digest || states.clusterMs <= this.#clusterMs) return false',
    replace: 'if (held === null || states.clusterMs <= this.#clusterMs) return false',
    tests: client('heldmap'),
  },
  {
    name: 'maps: nobody is left where all were forgotten',
    claim: 'states never leave nobody',
    find: 'return anybody && held.table.setStates(',
    replace: 'return (anybody || true) && held.table.setStates(',
    tests: client('heldmap'),
  },
  {
    name: 'maps: a cluster that is away is not noticed',
    claim: 'an hour without the cluster changes no route, and everybody knows that it is away',
    find: 'return this.#confirmedMs + STALE_MS',
    replace: 'return this.#confirmedMs + 1e9 * STALE_MS',
    tests: client('pool'),
  },
  {
    name: 'maps: a map is for good of the cluster that it came from',
    claim: 'where all members are of another cluster, its map is taken whatever its version',
    find: 'if (held?.clusterId === clusterId) {',
    replace: "if (held !== null && clusterId !== '') {",
    tests: client('poolcluster'),
  },
  {
    name: 'maps: a frame that cannot be read ends the connection',
    claim: 'what cannot be read is passed over: the connection and the last map stay',
    find: 'if (!(error instanceof ProtocolError)) throw error\n      if (!this.#warned)',
    replace: 'if (!(error instanceof ProtocolError) || frame.length > 0) throw error\n      if (!this.#warned)',
    tests: client('poolcluster'),
  },
  {
    name: 'maps: all who watch come back at once',
    claim: 'those who only watch come back little by little; who waits for an answer does at once',
    find: 'const atMs = this.#options.owner.idle() ? this.#idleUntilMs : this.#notBeforeMs',
    replace: 'const atMs = Math.min(this.#idleUntilMs, this.#notBeforeMs)',
    tests: client('poolcluster'),
  },
  {
    name: 'maps: nobody goes home',
    claim: 'who watches a pool goes back to the member that it began with once that serves again',
    find: 'if (endpoints.home(this.#nowMs(), endpoint)) this.#dialSpare()',
    replace: 'if (!endpoints.home(this.#nowMs(), endpoint)) this.#dialSpare()',
    tests: client('poolcluster'),
  },
  {
    name: 'maps: a damaged file is used',
    claim: 'a file that is damaged is passed over',
    find: 'if (hash !== hashOf(clusterId, map, states)) throw',
    replace: "if (hash === '') throw",
    tests: client('poolcluster'),
  },
]

const shards: readonly Mutant[] = [
  {
    name: 'shards: who is down is asked first',
    claim: 'who is up comes first',
    find: 'workers.every(isUp) ? workers :',
    replace: 'workers.length > 0 ? workers :',
    tests: client('heldmap'),
  },
  {
    name: 'shards: one tenant reaches the whole pool',
    claim: 'one tenant does not reach more than half of a pool',
    find: '2 * reach > serving',
    replace: '0 * reach > serving',
    tests: client('heldmap'),
  },
  {
    name: 'shards: a lookback is kept beyond its time',
    claim: 'a lookback has whoever was there, for so long',
    find: 'if (clusterMs >= this.#steadyMs) {',
    replace: 'if (this.#steadyMs === 0) {',
    tests: client('heldmap'),
  },
  {
    name: 'shards: one that names a worker that is gone is used on',
    claim: 'a shard is looked up anew when a worker of it has been replaced',
    find: 'if (shard !== null && !isOutdated(shard, table)) {',
    replace: 'if (shard !== null && (!isOutdated(shard, table) || shard.version > 0)) {',
    tests: client('keptshards'),
  },
  {
    name: 'shards: one that was looked up is looked up again each time',
    claim: 'a shard is looked up once, and used on while the cluster is away',
    find: 'const shard = ageMs < HARD_MS ? (kept?.shard ?? null) : null',
    replace: 'const shard = ageMs < 0 * HARD_MS ? (kept?.shard ?? null) : null',
    tests: client('keptshards'),
  },
  {
    name: 'shards: a worker tells the cluster each time that it checks in',
    claim: 'checking in says nothing to the cluster while there is time',
    find: 'if (leftMs < grant.is.ttlMs / 2 && grant.renewal === null) renewal(this.#core, grant, leftMs)',
    inFileWith: 'class PoolWorker',
    replace: 'if (grant.renewal === null) renewal(this.#core, grant, leftMs)',
    tests: client('poolworker'),
  },
]

export const poolFaults: readonly Mutant[] = [...published, ...held, ...shards]

/**
 * The pool workload: workers join, check in, crash, leave and rejoin, while readers fetch the pool map from random
 * members. A worker's ID is a lease, so checkers/mutual-exclusion.ts covers it too.
 */
import { checkPoolSpec, deckOf, OK, OP, type PoolMap, WORKER, type WorkerFields } from '@leasehold/protocol'
import type { Invariants } from '../checkers/invariant.js'
import type { Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'
import type { Scheduler } from '../env/scheduler.js'
import type { Client } from './client.js'

export interface PoolWorkloadDeps {
  readonly scheduler: Scheduler
  readonly invariants: Invariants
  readonly members: readonly Member[]
  readonly finishing: boolean
}

const POOL = 'pool/fleet'
const WORKERS = 7
const READERS = 3
const TENANTS = 20
const TTLS_MS = [1_500, 3_000, 6_000]
const READ_EVERY_MS = 1_000

export class PoolWorkload {
  readonly #sim: PoolWorkloadDeps
  readonly #rng: Prng
  /** The first content seen for each map version. */
  readonly #tables = new Map<number, string>()
  /** Number of maps that readers accepted. */
  taken = 0

  constructor(sim: PoolWorkloadDeps, rng: Prng) {
    this.#sim = sim
    this.#rng = rng
  }

  /** Starts the workload, which runs until the simulation finishes. */
  begin(clients: readonly Client[]): void {
    void this.#manage(clients[0]!)
    for (let i = 0; i < WORKERS; i++) void this.#runWorker(clients[i % clients.length]!, `w${i}`, this.#rng.fork())
    for (let i = 0; i < READERS; i++) void this.#read(this.#rng.fork())
  }

  async #manage(client: Client): Promise<void> {
    const { scheduler } = this.#sim
    while (!this.#sim.finishing) {
      const spec = checkPoolSpec({
        shardSize: 1 + this.#rng.int(3),
        forgetMs: this.#rng.pick([0, 2_000, 60_000]),
        settleMs: this.#rng.pick([0, 500, 3_000]),
        lookbackMs: this.#rng.pick([0, 10_000]),
      })
      await client.call(() => ({ op: OP.poolSet, principal: client.name, name: POOL, spec, request: null }))
      await scheduler.sleep(this.#rng.between(5_000, 40_000))
    }
  }

  /** Runs successive processes under one worker ID. Each checks in for a while, then crashes or leaves. */
  async #runWorker(client: Client, worker: string, rng: Prng): Promise<void> {
    const { scheduler } = this.#sim
    const ttlMs = rng.pick(TTLS_MS)
    const identity = { principal: client.name, name: POOL, worker }
    const zone = `z${rng.int(3)}`
    while (!this.#sim.finishing) {
      await scheduler.sleep(rng.between(100, 4_000))
      if (this.#sim.finishing) return
      const join = { op: OP.workerJoin, ...identity, zone, weight: 1 + rng.int(2), ttlMs, request: null }
      const joined = await client.call(() => join)
      if (joined?.code !== OK) continue
      const [token] = joined.fields as WorkerFields
      for (let turns = rng.int(20); turns > 0 && !this.#sim.finishing; turns--) {
        await scheduler.sleep(ttlMs * rng.between(0.1, 0.5))
        if ((await client.call(() => ({ op: OP.workerCheckIn, ...identity, token })))?.code !== OK) break
      }
      if (rng.chance(0.5)) continue
      client.sim.mutualExclusion.recordRelease(token)
      const disposed = rng.chance(0.5) && ({ disposed: true } as const)
      await client.call(() => ({ op: OP.workerLeave, ...identity, token, ...disposed }))
    }
  }

  /** Tracks the map as a client does, ignoring older versions. An empty map must never replace a non-empty one. */
  async #read(rng: Prng): Promise<void> {
    const { scheduler, invariants, members } = this.#sim
    let current: PoolMap | null = null
    while (!this.#sim.finishing) {
      await scheduler.sleep(READ_EVERY_MS * rng.between(0.5, 1.5))
      const { host } = rng.pick(members)
      if (host === null || !host.process.effect()) continue
      const map = host.replica.state.poolMap(POOL)
      if (map === null) continue
      this.#compare(map, host.name)
      if (current !== null && map.version < current.version) continue
      const serving = map.workers.filter(({ state }) => state !== WORKER.forgotten).length
      const before = current?.workers.length ?? 0
      invariants.check(serving > 0 || before === 0, () => `${host.name} shows an empty map ${map.version}`)
      current = map
      this.taken++
      const deck = deckOf(map)
      for (let i = 0; i < TENANTS; i++) {
        const { members: shard } = deck.shardOf(`tenant-${i}`)
        const expected = Math.min(map.spec.shardSize, serving)
        const reach = map.spec.shardSize + map.spec.replacementsMax
        invariants.check(
          shard.length === expected || map.workers.length > reach,
          () => `tenant-${i} has ${shard.length} of ${serving} workers in map ${map.version}`,
        )
      }
    }
  }

  /** Checks that a map version has the same content on every member. */
  #compare({ version, workers, spec, history }: PoolMap, member: string): void {
    const table = JSON.stringify([
      spec,
      history,
      workers.map(({ id, zone, weight, sinceMs }) => [id, zone, weight, sinceMs]),
    ])
    const known = this.#tables.get(version)
    this.#tables.set(version, known ?? table)
    this.#sim.invariants.check(
      known === undefined || known === table,
      () => `${member} has different content for map ${version}:\n  ${table}\n  ${known}`,
    )
  }
}

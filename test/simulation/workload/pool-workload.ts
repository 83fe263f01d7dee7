/**
 * The pool workload: workers join, check in, crash, leave and rejoin, while readers fetch the pool map from random
 * members. A worker's ID is a lease, so checkers/mutual-exclusion.ts covers it too.
 */
import { checkPoolSpec, deckOf, OK, OP, type PoolMap, WORKER, type WorkerFields } from '@leasehold/protocol'
import type { Claims } from '../checkers/invariant.js'
import type { Member } from '../env/member.js'
import type { Dice } from '../env/prng.js'
import type { Scheduler } from '../env/scheduler.js'
import type { Client } from './client.js'

export interface FleetWorld {
  readonly scheduler: Scheduler
  readonly claims: Claims
  readonly members: readonly Member[]
  readonly finishing: boolean
}

const POOL = 'pool/fleet'
const WORKERS = 7
const READERS = 3
const TENANTS = 20
const TTLS_MS = [1_500, 3_000, 6_000]
const READ_EVERY_MS = 1_000

export class Fleet {
  readonly #world: FleetWorld
  readonly #dice: Dice
  /** The first content seen for each map version. */
  readonly #tables = new Map<number, string>()
  /** Number of maps that readers accepted. */
  taken = 0

  constructor(world: FleetWorld, dice: Dice) {
    this.#world = world
    this.#dice = dice
  }

  /** Starts the workload, which runs until the simulation finishes. */
  begin(clients: readonly Client[]): void {
    void this.#govern(clients[0]!)
    for (let i = 0; i < WORKERS; i++) void this.#work(clients[i % clients.length]!, `w${i}`, this.#dice.fork())
    for (let i = 0; i < READERS; i++) void this.#read(this.#dice.fork())
  }

  async #govern(client: Client): Promise<void> {
    const { scheduler } = this.#world
    while (!this.#world.finishing) {
      const spec = checkPoolSpec({
        shardSize: 1 + this.#dice.int(3),
        forgetMs: this.#dice.pick([0, 2_000, 60_000]),
        settleMs: this.#dice.pick([0, 500, 3_000]),
        lookbackMs: this.#dice.pick([0, 10_000]),
      })
      await client.ask(() => ({ op: OP.poolSet, principal: client.name, name: POOL, spec, request: null }))
      await scheduler.sleep(this.#dice.between(5_000, 40_000))
    }
  }

  /** Runs successive processes under one worker ID. Each checks in for a while, then crashes or leaves. */
  async #work(client: Client, worker: string, dice: Dice): Promise<void> {
    const { scheduler } = this.#world
    const ttlMs = dice.pick(TTLS_MS)
    const asked = { principal: client.name, name: POOL, worker }
    const zone = `z${dice.int(3)}`
    while (!this.#world.finishing) {
      await scheduler.sleep(dice.between(100, 4_000))
      if (this.#world.finishing) return
      const join = { op: OP.workerJoin, ...asked, zone, weight: 1 + dice.int(2), ttlMs, request: null }
      const joined = await client.ask(() => join)
      if (joined?.code !== OK) continue
      const [token] = joined.fields as WorkerFields
      for (let turns = dice.int(20); turns > 0 && !this.#world.finishing; turns--) {
        await scheduler.sleep(ttlMs * dice.between(0.1, 0.5))
        if ((await client.ask(() => ({ op: OP.workerCheckIn, ...asked, token })))?.code !== OK) break
      }
      if (dice.chance(0.5)) continue
      client.world.holders.quit(token)
      const disposed = dice.chance(0.5) && ({ disposed: true } as const)
      await client.ask(() => ({ op: OP.workerLeave, ...asked, token, ...disposed }))
    }
  }

  /** Tracks the map as a client does, ignoring older versions. An empty map must never replace a non-empty one. */
  async #read(dice: Dice): Promise<void> {
    const { scheduler, claims, members } = this.#world
    let held: PoolMap | null = null
    while (!this.#world.finishing) {
      await scheduler.sleep(READ_EVERY_MS * dice.between(0.5, 1.5))
      const { host } = dice.pick(members)
      if (host === null || !host.process.effect()) continue
      const map = host.replica.state.poolMap(POOL)
      if (map === null) continue
      this.#compare(map, host.name)
      if (held !== null && map.version < held.version) continue
      const serving = map.workers.filter(({ state }) => state !== WORKER.forgotten).length
      const before = held?.workers.length ?? 0
      claims.hold(serving > 0 || before === 0, () => `${host.name} shows an empty map ${map.version}`)
      held = map
      this.taken++
      const deck = deckOf(map)
      for (let i = 0; i < TENANTS; i++) {
        const { members: shard } = deck.shardOf(`tenant-${i}`)
        const wanted = Math.min(map.spec.shardSize, serving)
        const reach = map.spec.shardSize + map.spec.replacementsMax
        claims.hold(
          shard.length === wanted || map.workers.length > reach,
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
    this.#world.claims.hold(
      known === undefined || known === table,
      () => `${member} has different content for map ${version}:\n  ${table}\n  ${known}`,
    )
  }
}

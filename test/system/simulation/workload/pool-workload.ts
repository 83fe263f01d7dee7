/**
 * The pool workload: workers join, check in, crash, leave, rejoin and take over their predecessors, and an operator
 * cordons them and stores shard sizes, while readers fetch the pool map from random members. A worker's ID is a lease,
 * so checkers/mutual-exclusion.ts covers it too.
 */
import type { PoolMap, WorkerView } from '@leasehold/protocol'
import { CHANGED, checkPoolSpec, ERRORS, OK, OP, Sharder, shardSizeOf, WORKER } from '@leasehold/protocol'
import { tokenOf } from '../../../support/replies.js'
import type { Invariants } from '../checkers/invariant.js'
import type { Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'
import type { Scheduler } from '../env/scheduler.js'
import type { StandIn } from './stand-in.js'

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
const SIZED_TENANTS = 3
const TTLS_MS = [1_500, 3_000, 6_000]
const READ_EVERY_MS = 1_000

export class PoolWorkload {
  readonly #sim: PoolWorkloadDeps
  readonly #rng: Prng
  /** The first content seen for each map version. */
  readonly #tables = new Map<number, string>()
  /** The meta of each acknowledged join, by fencing token. */
  readonly #metas = new Map<number, string | null>()
  /** The stored size that each acknowledged change left in a map version. 0 means none. */
  readonly #sizes = new Map<number, { readonly tenant: string; readonly size: number }>()
  /** Number of maps that readers accepted. */
  taken = 0

  constructor(sim: PoolWorkloadDeps, rng: Prng) {
    this.#sim = sim
    this.#rng = rng
  }

  /** Starts the workload, which runs until the simulation finishes. */
  begin(clients: readonly StandIn[]): void {
    void this.#manage(clients[0]!)
    void this.#operate(clients.at(-1)!, this.#rng.fork())
    for (let i = 0; i < WORKERS; i++) void this.#runWorker(clients[i % clients.length]!, `w${i}`, this.#rng.fork())
    for (let i = 0; i < READERS; i++) void this.#read(this.#rng.fork())
  }

  async #manage(client: StandIn): Promise<void> {
    const { scheduler } = this.#sim
    while (!this.#sim.finishing) {
      const spec = checkPoolSpec({
        shardSize: 1 + this.#rng.int(3),
        forgetMs: this.#rng.pick([0, 2_000, 60_000]),
        settleMs: this.#rng.pick([0, 500, 3_000]),
        lookbackMs: this.#rng.pick([0, 10_000]),
        metaBytesMax: 16,
        sizedTenantsMax: SIZED_TENANTS,
      })
      await client.call(() => ({ op: OP.poolSet, principal: client.name, name: POOL, spec, request: null }))
      await scheduler.sleep(this.#rng.between(5_000, 40_000))
    }
  }

  /** Cordons workers, and stores shard sizes for one tenant more than the pool has room for. */
  async #operate(client: StandIn, rng: Prng): Promise<void> {
    const target = { principal: client.name, name: POOL, request: null }
    while (!this.#sim.finishing) {
      const cordon = { op: OP.workerCordon, ...target, worker: `w${rng.int(WORKERS)}`, cordoned: rng.chance(0.4) }
      await client.call(() => cordon)
      const [tenant, size] = [`tenant-${rng.int(SIZED_TENANTS + 1)}`, rng.int(5)]
      const reply = await client.call(() => ({ op: OP.shardSizeSet, ...target, tenant, size: size || null }))
      if (reply?.code === OK) this.#sizes.set(CHANGED.decode(reply.fields).version, { tenant, size })
      await this.#sim.scheduler.sleep(rng.between(1_000, 6_000))
    }
  }

  /** Runs successive processes under one worker ID. Each checks in for a while, then crashes or leaves. */
  async #runWorker(client: StandIn, worker: string, rng: Prng): Promise<void> {
    const { scheduler, invariants } = this.#sim
    const ttlMs = rng.pick(TTLS_MS)
    const identity = { principal: client.name, name: POOL, worker }
    const zone = `z${rng.int(3)}`
    let token = 0
    /** The highest token in any reply. A join without a request token may be executed once per attempt. */
    let newest = 0
    while (!this.#sim.finishing) {
      await scheduler.sleep(rng.between(100, 4_000))
      if (this.#sim.finishing) return
      const previous = token
      const meta = rng.pick([null, `${worker}:80`, `${worker}:81`])
      const takeover = rng.chance(0.5)
      const onGrant = (granted: number): boolean => {
        if (granted <= newest) return granted === newest
        // A takeover ends the predecessor's grant, as a revocation does.
        if (takeover) client.sim.mutualExclusion.recordRelease(newest)
        newest = granted
        return true
      }
      const join = { op: OP.workerJoin, ...identity, zone, weight: 1 + rng.int(2), ttlMs, request: null }
      const command = { ...join, ...(meta !== null && { meta }), ...(takeover && { takeover }) }
      const joined = await client.call(() => command, 0, onGrant)
      invariants.check(
        !takeover || joined?.code !== ERRORS.LEASE_HELD.wire,
        () => `a takeover of ${worker} had to wait`,
      )
      if (joined?.code !== OK) continue
      token = tokenOf(joined)
      this.#metas.set(token, meta)
      if (takeover && previous > 0) {
        const late = await client.call(() => ({ op: OP.workerCheckIn, ...identity, token: previous }))
        invariants.check(late?.code !== OK, () => `${worker} checked in with ${previous} after a takeover by ${token}`)
      }
      for (let turns = rng.int(20); turns > 0 && !this.#sim.finishing; turns--) {
        await scheduler.sleep(ttlMs * rng.between(0.1, 0.5))
        if ((await client.call(() => ({ op: OP.workerCheckIn, ...identity, token })))?.code !== OK) break
      }
      if (rng.chance(0.5)) continue
      client.sim.mutualExclusion.recordRelease(token)
      const how = rng.pick([{}, { disposed: true }, { keepPlace: true }] as const)
      await client.call(() => ({ op: OP.workerLeave, ...identity, token, ...how }))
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
      this.#checkPublished(map, host.replica.state.poolWorkers(POOL), host.name)
      if (current !== null && map.version < current.version) continue
      const serving = map.workers.filter(({ state }) => state !== WORKER.forgotten).length
      const before = current?.workers.length ?? 0
      invariants.check(serving > 0 || before === 0, () => `${host.name} shows an empty map ${map.version}`)
      current = map
      this.taken++
      for (let i = 0; i < TENANTS; i++) {
        const size = shardSizeOf(map, `tenant-${i}`)
        const { members: shard } = new Sharder(map.workers, size, map.spec.replacementsMax).shardOf(`tenant-${i}`)
        const expected = Math.min(size, serving)
        const reach = size + map.spec.replacementsMax
        invariants.check(
          shard.length === expected || map.workers.length > reach,
          () => `tenant-${i} has ${shard.length} of ${serving} workers in map ${map.version}`,
        )
      }
    }
  }

  /** Checks that the map shows the meta, cordons and stored sizes that were acknowledged. */
  #checkPublished(map: PoolMap, views: readonly WorkerView[], member: string): void {
    const check = (holds: boolean, problem: string) =>
      this.#sim.invariants.check(holds, () => `map ${map.version} of ${member} ${problem}`)
    for (const { id, state, meta = null, cordoned = false } of map.workers) {
      const view = views.find((one) => one.id === id)!
      check(cordoned === view.cordoned && !(cordoned && state === WORKER.up), `misreports the cordon of ${id}`)
      const joinedWith = this.#metas.get(view.token)
      check(joinedWith === undefined || joinedWith === meta, `has the meta ${meta} for ${id}, not ${joinedWith}`)
    }
    const stored = [...map.sizes!.values()].filter(({ size }) => size > 0)
    check(stored.length <= SIZED_TENANTS, `has ${stored.length} stored sizes`)
    const change = this.#sizes.get(map.version)
    if (change === undefined) return
    check(
      (map.sizes!.get(change.tenant)?.size ?? 0) === change.size,
      `lacks the size ${change.size} of ${change.tenant}`,
    )
  }

  /** Checks that a map version has the same content on every member. */
  #compare({ version, workers, spec, history, sizes }: PoolMap, member: string): void {
    const table = JSON.stringify([
      spec,
      history,
      [...sizes!],
      workers.map(({ id, zone, weight, sinceMs, meta }) => [id, zone, weight, sinceMs, meta]),
    ])
    const known = this.#tables.get(version)
    this.#tables.set(version, known ?? table)
    this.#sim.invariants.check(
      known === undefined || known === table,
      () => `${member} has different content for map ${version}:\n  ${table}\n  ${known}`,
    )
  }
}

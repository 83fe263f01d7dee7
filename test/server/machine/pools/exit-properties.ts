/** Seeded properties of orderly exits, across pool sizes, shard sizes and paces. They state protocol/spec/pools.md. */
import assert from 'node:assert/strict'
import { OK } from '@leasehold/protocol'
import fc from '../../../support/fast-check.js'
import { assign, POOL, PoolFixture } from './fixture.js'
import { Fleet, MINUTE_MS, type Shape } from './scenarios.js'

/** Workers with this TTL need no check-ins, so time can pass in one step. */
const TTL_MS = 24 * 60 * MINUTE_MS

const shape = fc
  .record({ k: fc.integer({ min: 1, max: 8 }), r: fc.nat(3), more: fc.nat(40), zones: fc.integer({ min: 1, max: 3 }) })
  .map(({ k, r, more, zones }): Shape => ({ n: k + r + 1 + more, k, r, zones, class: 'stateless' }))
const picks = fc.array(fc.nat(), { minLength: 60, maxLength: 60 })
const pace = fc.constantFrom(0, 1, 300, 5_000, 45_000)

function pass(fleet: PoolFixture, ms: number): void {
  for (let leftMs = ms; leftMs > 0; leftMs -= 45_000) fleet.step(Math.min(leftMs, 45_000))
}

const pick = (fleet: PoolFixture, at: number): string => [...fleet.alive.keys()][at % fleet.alive.size]!

/** Fewer than k + r tombstones leave every possible tenant a worker, so this needs no sample of tenants. */
export const scaleDown = fc.property(shape, pace, picks, (given, paceMs, order) => {
  const fleet = new Fleet(given)
  const reach = given.k + given.r
  for (let count = 1; count < given.n; count++) {
    fleet.dispose(pick(fleet, order[count]!))
    pass(fleet, paceMs)
    const counted = count % (reach + 1)
    const { forgotten } = fleet.view
    assert.ok(forgotten <= counted, `${forgotten} tombstones after ${count} disposals`)
    const warned = fleet.machine.poolHealth(POOL)!.strandingDisposals > 0
    assert.equal(warned, forgotten === reach)
    if (!warned) for (const shard of fleet.shards(fleet.tenants).values()) assert.notEqual(shard.length, 0)
  }
})

const restart = fc.constantFrom('never', 'same id')

/** One tenant ends every worker that it is sent to, among `unrelated` disposals. Returns how many ids it ended. */
export function poisonAmongDisposals(
  given: Shape,
  ids: 'never' | 'same id' | 'new id',
  restartRounds: number,
  unrelated: readonly (readonly [round: number, at: number])[],
  tenant = 'poison',
): number {
  const fleet = new Fleet(given)
  const killed = new Set<string>()
  const restarts: [round: number, id: string][] = []
  for (let round = 0; round < 40; round++) {
    for (const id of fleet.targets(tenant).filter((one) => fleet.alive.has(one))) {
      fleet.dispose(id)
      killed.add(id)
      if (ids !== 'never') restarts.push([round + restartRounds, id])
    }
    for (const [when, at] of unrelated) if (when === round && fleet.alive.size > 0) fleet.dispose(pick(fleet, at))
    for (const [when, id] of restarts)
      if (when === round) fleet.join(ids === 'same id' ? id : `v${fleet.zones.size}`, fleet.zones.get(id))
    fleet.step(20_000)
  }
  return killed.size
}

const unrelated = fc.array(fc.tuple(fc.nat(20), fc.nat()), { maxLength: 2 })

export const containment = fc.property(shape, restart, fc.nat(5), unrelated, (given, ids, rounds, others) => {
  const killed = poisonAmongDisposals(given, ids, rounds, others)
  assert.ok(killed <= (others.length + 1) * (given.k + given.r), `${killed} killed`)
})

const rollout = fc.record({
  k: fc.integer({ min: 1, max: 4 }),
  more: fc.nat(10),
  zones: fc.integer({ min: 1, max: 3 }),
  settleMs: fc.constantFrom(0, 200, 5_000),
  /** Between two joins, between the last join and the first exit, and between two exits. */
  gapsMs: fc.tuple(pace, pace, pace),
  end: fc.constantFrom('leave', 'dispose', 'fail', 'keepPlace', 'crash'),
})

export const isolatedRollout = fc.property(rollout, picks, ({ k, more, zones, settleMs, gapsMs, end }, order) => {
  const n = k + more
  const f = new PoolFixture({ class: 'isolated', shardSize: k, settleMs, forgetMs: 1_000 })
  f.ttlMs = end === 'crash' ? 50_000 : TTL_MS
  const start = (prefix: string): string[] =>
    Array.from({ length: n }, (_, i) => {
      f.join(`${prefix}${i}`, `z${i % zones}`)
      pass(f, gapsMs[0])
      return `${prefix}${i}`
    })
  let old = start('a')
  pass(f, settleMs + 1)
  const tenants = Array.from({ length: 12 }, (_, i) => `t${i}`).filter((one) => f.do(assign(one)).code === OK)
  for (const prefix of ['b', 'c']) {
    const next = start(prefix)
    pass(f, gapsMs[1])
    while (old.length > 0) {
      f[end](old.splice(order[old.length]! % old.length, 1)[0]!)
      pass(f, gapsMs[2])
    }
    pass(f, settleMs + (end === 'crash' ? MINUTE_MS : end === 'keepPlace' ? 1_000 : 1))
    if (end === 'crash' || end === 'keepPlace') pass(f, 1_000)
    old = next
    for (const tenant of tenants) {
      const shard = f.machine.shard(POOL, tenant)!.workers
      assert.equal(shard.filter((id) => next.includes(id)).length, k, `${tenant} has [${shard}] after ${prefix}`)
    }
  }
})

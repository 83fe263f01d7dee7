/** Tenants keep a working worker through an hour with a poisonous tenant, a rolling update, and the loss of a zone. */
import { deckOf, type PoolMap, WORKER } from '@leasehold/protocol'
import t, { type Test } from 'tap'
import { PoolWorld } from './fixture.js'

const HOUR_MS = 3_600_000
const TENANTS = Array.from({ length: 300 }, (_, i) => `tenant-${i}`)

/** The workers that are up in the map and really alive. */
const working = (w: PoolWorld, { workers }: PoolMap) =>
  new Set(workers.filter(({ id, state }) => state === WORKER.up && w.alive.has(id)).map(({ id }) => id))

/** Tenants all of whose workers are down. */
function stranded(w: PoolWorld): string[] {
  const up = working(w, w.map)
  return [...w.shards(TENANTS)].filter(([, shard]) => !shard.some((id) => up.has(id))).map(([tenant]) => tenant)
}

/** Collects the tenants that are stranded, sampling on every 20th call. */
class Watch {
  #seconds = 0
  readonly found = new Set<string>()
  readonly #world: PoolWorld
  constructor(world: PoolWorld) {
    this.#world = world
  }
  readonly look = (): void => {
    if (this.#seconds++ % 20 === 0) for (const tenant of stranded(this.#world)) this.found.add(tenant)
  }
}

function fleet(count: number, zones: number, spec: ConstructorParameters<typeof PoolWorld>[0] = {}): PoolWorld {
  const w = new PoolWorld({ workersMax: 2 * count, ...spec })
  for (let i = 0; i < count; i++) w.join(`w${i}`, `z${i % zones}`)
  w.pass(w.view.spec.settleMs)
  return w
}

/** For an hour, one tenant kills every worker that serves it. Returns the killed workers. */
function poison(
  w: PoolWorld,
  afterMs: number,
  comesBack: (id: string) => string,
): { killed: Set<string>; watch: Watch } {
  const killed = new Set<string>()
  const watch = new Watch(w)
  const restarts: { id: string; atMs: number; zone: string }[] = []
  w.pass(HOUR_MS, () => {
    const { map } = w
    const up = working(w, map)
    for (const at of deckOf(map).shardOf('poison').members) {
      const { id, zone } = map.workers[at]!
      if (!up.has(id)) continue
      killed.add(id)
      w.crash(id)
      restarts.push({ id: comesBack(id), atMs: w.nowMs + afterMs, zone })
    }
    while (restarts[0] !== undefined && restarts[0].atMs <= w.nowMs) {
      const { id, zone } = restarts.shift()!
      w.join(id, zone)
    }
    watch.look()
  })
  return { killed, watch }
}

t.test('in an hour a poisonous tenant kills only its shard and the replacements, out of 200 workers', async (t) => {
  for (const afterMs of [15_000, 120_000]) {
    const w = fleet(200, 3)
    const { killed, watch } = poison(w, afterMs, (id) => id)
    t.ok(killed.size <= 4 + 2, `${killed.size} killed`)
    t.same([...watch.found], [], 'all others keep a worker')
  }
})

t.test('a poisonous tenant kills a few more if workers return under new ids, as pods do', async (t) => {
  for (const afterMs of [15_000, 120_000]) {
    const w = fleet(200, 3)
    let names = 0
    const { killed, watch } = poison(w, afterMs, () => `new-${++names}`)
    t.ok(killed.size <= 2 * (4 + 2), `${killed.size} killed`)
    t.same([...watch.found], [])
  }
})

function keepsAll(t: Test, w: PoolWorld, what: (w: PoolWorld) => void): void {
  const watch = new Watch(w)
  what(w)
  w.pass(600_000, watch.look)
  t.same([...watch.found], [])
}

t.test('every tenant keeps a worker during a rolling update, with the same ids or new ones', async (t) => {
  for (const rename of [false, true]) {
    const w = fleet(60, 3)
    const watch = new Watch(w)
    for (let i = 0; i < 60; i++) {
      w.leave(`w${i}`)
      w.pass(5_000, watch.look)
      w.join(rename ? `v2-${i}` : `w${i}`, `z${i % 3}`)
      w.pass(5_000, watch.look)
    }
    w.pass(120_000, watch.look)
    t.same([...watch.found], [])
    t.match(w.view, { up: 60, waiting: 0 })
  }
})

t.test('replacing workers one by one never shrinks the fleet, however fast it is done', async (t) => {
  for (const spec of [{}, { class: 'isolated' } as const]) {
    const w = fleet(10, 2, spec)
    let fewest = 10
    for (let i = 0; i < 10; i++) {
      w.join(`v2-${i}`, `z${i % 2}`)
      w.leave(`w${i}`)
      w.pass(1_000, () => {
        fewest = Math.min(fewest, w.view.up)
      })
    }
    t.same([fewest, w.view.up, w.view.waiting], [10, 10, 0])
  }
})

t.test(
  'after a rolling update of a small pool every shard is full, whether the old workers left or were killed',
  async (t) => {
    for (const count of [6, 12, 30]) {
      for (const end of ['leave', 'crash'] as const) {
        const w = fleet(count, 1)
        const watch = new Watch(w)
        for (let i = 0; i < count; i++) {
          w.join(`v2-${i}`, 'z0')
          w.pass(10_000, watch.look)
          w[end](`w${i}`)
          w.pass(100_000, watch.look)
        }
        // While workers are being killed, their k + r tombstones may cover all of a tenant's deal.
        t.ok(
          watch.found.size <= (end === 'leave' ? 0 : 0.01 * TENANTS.length),
          `${count}, ${end}: tenants without a worker`,
        )
        const short = [...w.shards(TENANTS).values()].filter((shard) => shard.length < 4).length / TENANTS.length
        t.equal(short, 0, `${count}, ${end}`)
      }
    }
  },
)

t.test('after the loss of a zone every tenant still has a worker, and no shard moves', async (t) => {
  const w = fleet(30, 3)
  const before = w.shards(TENANTS)
  keepsAll(t, w, () => {
    for (let i = 0; i < 30; i += 3) w.crash(`w${i}`)
  })
  t.match(w.view, { down: 10, forgotten: 0 })
  t.same(w.shards(TENANTS), before)
})

t.test('if one of six workers is lost, it is forgotten and every tenant keeps a worker', async (t) => {
  const w = fleet(6, 1)
  keepsAll(t, w, () => w.crash('w0'))
  t.match(w.view, { up: 5, forgotten: 1 })
})

t.test('starting 100 workers changes the map once', async (t) => {
  const w = new PoolWorld({ workersMax: 100 })
  const versions = new Set<number>([w.view.version])
  for (let i = 0; i < 100; i++) {
    w.join(`w${i}`, `z${i % 3}`)
    if (i % 25 === 24) w.pass(1_000, () => versions.add(w.view.version))
  }
  w.pass(10_000, () => versions.add(w.view.version))
  t.same([versions.size, w.view.up], [2, 100])
  t.same(stranded(w), [])
})

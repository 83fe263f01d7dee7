/** Tenants keep a working worker through an hour with a poisonous tenant, a rolling update, and the loss of a zone. */
import { type PoolMap, sharderOf, WORKER } from '@leasehold/protocol'
import t, { type Test } from '#tap'
import { PoolFixture } from './fixture.js'

const HOUR_MS = 3_600_000
const TENANTS = Array.from({ length: 300 }, (_, i) => `tenant-${i}`)

/** The workers that are up in the map and really alive. */
const working = (f: PoolFixture, { workers }: PoolMap) =>
  new Set(workers.filter(({ id, state }) => state === WORKER.up && f.alive.has(id)).map(({ id }) => id))

/** Tenants all of whose workers are down. */
function stranded(f: PoolFixture): string[] {
  const up = working(f, f.map)
  return [...f.shards(TENANTS)].filter(([, shard]) => !shard.some((id) => up.has(id))).map(([tenant]) => tenant)
}

/** Collects the tenants that are stranded, sampling on every 20th call. */
class StrandedMonitor {
  #seconds = 0
  readonly found = new Set<string>()
  readonly #world: PoolFixture
  constructor(fixture: PoolFixture) {
    this.#world = fixture
  }
  readonly sample = (): void => {
    if (this.#seconds++ % 20 === 0) for (const tenant of stranded(this.#world)) this.found.add(tenant)
  }
}

function fleet(count: number, zones: number, spec: ConstructorParameters<typeof PoolFixture>[0] = {}): PoolFixture {
  const f = new PoolFixture({ workersMax: 2 * count, ...spec })
  for (let i = 0; i < count; i++) f.join(`w${i}`, `z${i % zones}`)
  f.runFor(f.view.spec.settleMs)
  return f
}

/** For an hour, one tenant kills every worker that serves it. Returns the killed workers. */
function poison(
  f: PoolFixture,
  afterMs: number,
  comesBack: (id: string) => string,
): { killed: Set<string>; watch: StrandedMonitor } {
  const killed = new Set<string>()
  const monitor = new StrandedMonitor(f)
  const restarts: { id: string; atMs: number; zone: string }[] = []
  f.runFor(HOUR_MS, () => {
    const { map } = f
    const up = working(f, map)
    for (const at of sharderOf(map).shardOf('poison').members) {
      const { id, zone } = map.workers[at]!
      if (!up.has(id)) continue
      killed.add(id)
      f.crash(id)
      restarts.push({ id: comesBack(id), atMs: f.nowMs + afterMs, zone })
    }
    while (restarts[0] !== undefined && restarts[0].atMs <= f.nowMs) {
      const { id, zone } = restarts.shift()!
      f.join(id, zone)
    }
    monitor.sample()
  })
  return { killed, watch: monitor }
}

t.test('in an hour a poisonous tenant kills only its shard and the replacements, out of 200 workers', async (t) => {
  for (const afterMs of [15_000, 120_000]) {
    const f = fleet(200, 3)
    const { killed, watch: monitor } = poison(f, afterMs, (id) => id)
    t.ok(killed.size <= 4 + 2, `${killed.size} killed`)
    t.same([...monitor.found], [], 'all others keep a worker')
  }
})

t.test('a poisonous tenant kills a few more if workers return under new ids, as pods do', async (t) => {
  for (const afterMs of [15_000, 120_000]) {
    const f = fleet(200, 3)
    let names = 0
    const { killed, watch: monitor } = poison(f, afterMs, () => `new-${++names}`)
    t.ok(killed.size <= 2 * (4 + 2), `${killed.size} killed`)
    t.same([...monitor.found], [])
  }
})

function keepsAll(t: Test, f: PoolFixture, what: (f: PoolFixture) => void): void {
  const monitor = new StrandedMonitor(f)
  what(f)
  f.runFor(600_000, monitor.sample)
  t.same([...monitor.found], [])
}

t.test('every tenant keeps a worker during a rolling update, with the same ids or new ones', async (t) => {
  for (const rename of [false, true]) {
    const f = fleet(60, 3)
    const monitor = new StrandedMonitor(f)
    for (let i = 0; i < 60; i++) {
      f.leave(`w${i}`)
      f.runFor(5_000, monitor.sample)
      f.join(rename ? `v2-${i}` : `w${i}`, `z${i % 3}`)
      f.runFor(5_000, monitor.sample)
    }
    f.runFor(120_000, monitor.sample)
    t.same([...monitor.found], [])
    t.match(f.view, { up: 60, waiting: 0 })
  }
})

t.test('replacing workers one by one never shrinks the fleet, however fast it is done', async (t) => {
  for (const spec of [{}, { class: 'isolated' } as const]) {
    const f = fleet(10, 2, spec)
    let fewest = 10
    for (let i = 0; i < 10; i++) {
      f.join(`v2-${i}`, `z${i % 2}`)
      f.leave(`w${i}`)
      f.runFor(1_000, () => {
        fewest = Math.min(fewest, f.view.up)
      })
    }
    t.same([fewest, f.view.up, f.view.waiting], [10, 10, 0])
  }
})

t.test(
  'after a rolling update of a small pool every shard is full, whether the old workers left or were killed',
  async (t) => {
    for (const count of [6, 12, 30]) {
      for (const end of ['leave', 'crash'] as const) {
        const f = fleet(count, 1)
        const monitor = new StrandedMonitor(f)
        for (let i = 0; i < count; i++) {
          f.join(`v2-${i}`, 'z0')
          f.runFor(10_000, monitor.sample)
          f[end](`w${i}`)
          f.runFor(100_000, monitor.sample)
        }
        // While workers are being killed, their k + r tombstones may cover all of a tenant's deal.
        t.ok(
          monitor.found.size <= (end === 'leave' ? 0 : 0.01 * TENANTS.length),
          `${count}, ${end}: tenants without a worker`,
        )
        const short = [...f.shards(TENANTS).values()].filter((shard) => shard.length < 4).length / TENANTS.length
        t.equal(short, 0, `${count}, ${end}`)
      }
    }
  },
)

t.test('after the loss of a zone every tenant still has a worker, and no shard moves', async (t) => {
  const f = fleet(30, 3)
  const before = f.shards(TENANTS)
  keepsAll(t, f, () => {
    for (let i = 0; i < 30; i += 3) f.crash(`w${i}`)
  })
  t.match(f.view, { down: 10, forgotten: 0 })
  t.same(f.shards(TENANTS), before)
})

t.test('if one of six workers is lost, it is forgotten and every tenant keeps a worker', async (t) => {
  const f = fleet(6, 1)
  keepsAll(t, f, () => f.crash('w0'))
  t.match(f.view, { up: 5, forgotten: 1 })
})

t.test('starting 100 workers changes the map once', async (t) => {
  const f = new PoolFixture({ workersMax: 100 })
  const versions = new Set<number>([f.view.version])
  for (let i = 0; i < 100; i++) {
    f.join(`w${i}`, `z${i % 3}`)
    if (i % 25 === 24) f.runFor(1_000, () => versions.add(f.view.version))
  }
  f.runFor(10_000, () => versions.add(f.view.version))
  t.same([versions.size, f.view.up], [2, 100])
  t.same(stranded(f), [])
})

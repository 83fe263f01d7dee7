/** A pool whose workers have all left is not reported as frozen. One that lost workers is. */
import { FORMATS, POOL_FORMAT, type PoolSpec } from '@leasehold/protocol'
import t from '#tap'
import { leave, PoolFixture, TTL_MS } from './fixture.js'

const ENDS = {
  leave: (f: PoolFixture, id: string) => f.leave(id),
  keepPlace: (f: PoolFixture, id: string) => f.keepPlace(id),
  remove(f: PoolFixture, id: string) {
    f.do(leave(id, 0))
    f.alive.delete(id)
  },
}
const LOSSES = ['crash', 'fail', 'dispose'] as const

function fleet(count: number, spec: Partial<PoolSpec> = {}, format = FORMATS.max): [PoolFixture, string[]] {
  const f = new PoolFixture({ shardSize: 2, settleMs: 0, ...spec }, {}, format)
  const ids = Array.from({ length: count }, (_, at) => `w${at}`)
  for (const id of ids) f.join(id)
  f.runFor(3_000)
  return [f, ids]
}

for (const [how, end] of Object.entries(ENDS))
  t.test(`after ${how} by all workers, the pool is not frozen, and keeps its map`, async (t) => {
    for (const kind of ['stateless', 'isolated'] as const)
      for (const count of [1, 2, 8]) {
        const [f, ids] = fleet(count, { class: kind })
        for (const id of ids) end(f, id)
        const expected = { frozen: false, up: 0, down: how === 'keepPlace' ? count : 1 }
        t.match(f.view, expected, `${count} of ${kind}`)
        f.reload()
        f.step(2 * f.view.spec.forgetMs)
        t.match(f.view, expected, 'also after a restart, and after forgetMs')
        t.equal(f.stateOf(ids.at(-1)!), 'down')

        for (const id of ids) f.join(id)
        t.match(f.view, { frozen: false, up: count, down: 0 }, 'they return')
        for (const id of ids) f.crash(id)
        f.runFor(TTL_MS + 2_000)
        t.match(f.view, { frozen: true, down: count }, 'and then crash')
      }
  })

t.test('the same holds in the first format that has pools', async (t) => {
  const [f, ids] = fleet(3, {}, POOL_FORMAT)
  for (const id of ids) f.leave(id)
  t.match(f.view, { frozen: false, down: 1 })
})

for (const loss of LOSSES)
  t.test(`if some workers leave and the others ${loss}, the pool is frozen until those are removed`, async (t) => {
    for (const end of Object.values(ENDS))
      for (const left of [0, 1, 3]) {
        const [f, ids] = fleet(4)
        for (const id of ids.slice(0, left)) end(f, id)
        for (const id of ids.slice(left)) f[loss](id)
        f.runFor(TTL_MS + 2_000)
        f.reload()
        t.equal(f.view.frozen, true, `after ${left} left`)
        for (const id of ids.slice(left)) ENDS.remove(f, id)
        t.equal(f.view.frozen, false)
      }
  })

t.test('a worker that crashed before the others left keeps the pool frozen, until it is replaced', async (t) => {
  for (const [waitMs, frozen] of [
    [TTL_MS + 2_000, true],
    [TTL_MS + 65_000, false],
  ] as const) {
    const [f, [first, ...others]] = fleet(8)
    f.crash(first!)
    f.runFor(waitMs)
    for (const id of others) f.leave(id)
    t.match(f.view, { frozen, down: 1 })
  }
})

t.test('kept places freeze a pool that has a live worker', async (t) => {
  const [f, ids] = fleet(8, { settleMs: 2_000 })
  for (const id of ids.slice(1)) f.keepPlace(id)
  t.match(f.view, { frozen: true, up: 1 })
  f.keepPlace(ids[0]!)
  f.join('new')
  t.match(f.view, { frozen: true, up: 0, waiting: 1 })
})

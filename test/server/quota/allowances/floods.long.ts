/** Usage shares the log with leases, which a flood of it must not crowd out. */
import { OK } from '@leasehold/protocol'
import t from '#tap'
import { acquire } from '../../replica/support/commands.js'
import { Allowances, Caller } from './fixture.js'

const SYNC_MS = 250

t.test('on a slow disk, an acquire does not wait for a backlog of takes', async (t) => {
  const f = await Allowances.of(1, { allowances: ['1000000/month'] })
  const { leader, time } = f.cluster
  leader.disk.before = () => new Promise((resolve) => void leader.clock.after(SYNC_MS, resolve))
  const takes: Caller[] = []
  for (let step = 0; step < 20; step++) {
    await f.cluster.advance(50)
    for (let count = 0; count < 800; count++) takes.push(f.start(1))
  }
  const sinceMs = time.nowMs
  t.equal((await leader.call(acquire('lease'))).code, OK)
  t.ok(time.nowMs - sinceMs <= 3 * SYNC_MS, `it waited ${time.nowMs - sinceMs} ms`)
  const outcomes = await f.answered(...takes)
  t.strictSame([...new Set(outcomes)], ['took 1', 'OVERLOADED'])
  t.strictSame(f.usage(), [`k month ${outcomes.filter((one) => one === 'took 1').length}`])
})

t.test("a flood of settles leaves room in the member's queue for other commands", async (t) => {
  const f = await Allowances.of(1, { allowances: ['9/month'] })
  const settle = (request: number): Caller => {
    const caller = new Caller()
    f.services[0]!.change({ quota: 'q', key: 'k', tokens: 1, request: String(request) }, caller, 1, 1, 'p')
    caller.flush()
    return caller
  }
  for (let request = 1; request < 16_384; request++) settle(request)
  t.strictSame([settle(-1).outcome, settle(-2).outcome], ['waiting', 'OVERLOADED'])
})

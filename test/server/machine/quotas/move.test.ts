/** A quota changes its parent while tokens are outstanding. bound.test.ts checks random sequences of such moves. */
import { OK, QUOTA_MOVE_FORMAT } from '@leasehold/protocol'
import t from '#tap'
import { codeOf, reloaded, stored } from '../driver.js'
import { per, QuotaFixture, remove, set, specOf } from './fixture.js'

const under = (parent: string | null, burst = 100) => specOf([per(1, 86_400_000, burst)], { parent })

/** root has the children old and new. old has the child q, whose child leaf has 30 tokens outstanding. */
function tree(format: number, newBurst = 100) {
  const f = new QuotaFixture({ quotaDepthMax: 4 }, ['n1', 'n2'], format)
  const specs = {
    root: under(null),
    old: under('root'),
    new: under('root', newBurst),
    q: under('old'),
    leaf: under('q'),
  }
  for (const [name, spec] of Object.entries(specs)) f.do(set(name, spec))
  f.draw('n1', { leaf: 30 })
  const levels = (...names: string[]) => names.map((name) => `${f.available(name)}+${f.outstanding(name)}`).join(' ')
  const report = (spent: number, returned: number) =>
    f.draw('n1', {}, [{ quota: 'leaf', allotmentId: 1, spent, returned }])
  return { f, levels, report }
}

t.test('outstanding tokens move to the new ancestors, and stay in the common ones', async (t) => {
  const { f, levels, report } = tree(QUOTA_MOVE_FORMAT)
  t.equal(f.do(set('q', under('new'))).code, OK)
  t.equal(levels('root', 'old', 'new', 'q'), '70+30 70+0 70+30 70+30')
  report(10, 20)
  t.equal(levels('root', 'old', 'new', 'q'), '90+0 70+0 90+0 90+0')
})

t.test('tokens that the new parent lacked are not refunded to it, also after a restart', async (t) => {
  const { f, levels, report } = tree(QUOTA_MOVE_FORMAT, 20)
  f.draw('n2', { new: 15 })
  f.draw('n2', {}, [{ quota: 'new', allotmentId: 1, spent: 15, returned: 0 }])
  f.do(set('q', under('new')))
  t.equal(levels('new'), '0+30')
  t.strictSame(stored(reloaded(f.machine)), stored(f.machine))
  report(0, 20)
  report(0, 30)
  t.equal(levels('new', 'leaf'), '5+0 100+0')
})

t.test('a quota leaves all parents, or is recreated under another, and its allotment expires', async (t) => {
  const { f, levels } = tree(QUOTA_MOVE_FORMAT)
  f.do(set('q', under(null)))
  t.equal(levels('root', 'old', 'q'), '70+0 70+0 70+30')
  for (const name of ['leaf', 'q']) f.do(remove(name))
  t.equal(f.do(set('leaf', under('new'))).code, OK)
  t.equal(levels('root', 'new', 'leaf'), '40+30 70+30 70+30')
  f.nowMs += 10_000
  f.do(set('q', under(null)))
  t.equal(levels('root', 'new', 'leaf', 'q'), '40+0 70+0 70+0 70+0')
})

t.test('a refused move changes nothing', async (t) => {
  const refusals = [
    [QUOTA_MOVE_FORMAT - 1, set('q', under('new'))],
    [QUOTA_MOVE_FORMAT, set('q', under('leaf'))],
    [QUOTA_MOVE_FORMAT, set('leaf', { ...under(null), perKey: true })],
  ] as const
  for (const [format, command] of refusals) {
    const { f, levels } = tree(format)
    t.equal(f.do(command).code, codeOf('QUOTA_CONFLICT'))
    t.equal(levels('root', 'old', 'new', 'q'), '70+30 70+30 100+0 70+30')
  }
})

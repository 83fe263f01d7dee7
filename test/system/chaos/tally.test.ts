import t from '#tap'
import type { FaultTarget, InjectedFault } from './nemeses.js'
import { ChaosTally } from './tally.js'

const alternating = (name: string) => ({ name, alternates: true })
const named = (...names: string[]) => names.map((name) => ({ name }))
const injected = (kind: string, target: FaultTarget): InjectedFault => ({ kind, target })
const scenario = (injections: InjectedFault[], violations: string[] = []) => ({
  injections,
  requests: 10,
  unknown: 2,
  violations,
  tokens: 7,
  applications: { done: { node: { lock: 3, take: 1 }, python: { lock: 2 } }, judged: 4, excused: 1 },
  allowances: { admitted: 7, denied: 6, unknown: 5, settled: 4, exhausted: 3, turned: 2, exact: 1 },
})

t.test('counts injections by fault and by target', async (t) => {
  const tally = new ChaosTally(named('a', 'b', 'mixed faults'), true)
  tally.add(scenario([injected('a', 'leader'), injected('a', 'follower'), injected('a', 'follower')]))
  tally.add(
    scenario(
      [{ ...injected('b', 'several'), alongside: 'kill -9' }, injected('a', 'leader')],
      ['lease: two holders', 'key "a": these', '  lines 1 to 2'],
    ),
  )
  t.same(
    tally.lines.map((line) => line.replaceAll(/ +/g, ' ')),
    [
      'a 4 leader 2, follower 2',
      'b 1 several 1',
      'applications: kill -9 1',
      'node did: lock 6, take 2',
      'python did: lock 4',
      'progress: 8 grants judged, 2 failures excused by a fault',
      'shared quotas: 14 tokens admitted',
      'allowances: 14 takes admitted, 12 denied, 10 unknown, 8 settled; 6 windows exhausted, 4 turned; 2 report rows exact',
      '20 requests, 4 outcomes unknown, 1 violations',
    ],
  )
  t.same(tally.missing, [])
})

t.test('reports supported faults and targets that the run did not cover', async (t) => {
  const tally = new ChaosTally(named('a', 'b'), true)
  tally.add(scenario([injected('a', 'leader')]))
  t.same(tally.missing, ['never injected: b', 'never injected into a follower'])
  const singleFault = new ChaosTally(named('a'), true)
  t.same(singleFault.missing, ['never injected: a'])
  singleFault.add(scenario([injected('a', 'leader')]))
  t.same(singleFault.missing, [], 'a run of a single fault need not cover both roles')
  const turns = new ChaosTally([alternating('a')], true)
  turns.add(scenario([injected('a', 'leader')]))
  t.same(turns.missing, ['never injected into a follower: a'])
  turns.add(scenario([injected('a', 'follower')]))
  t.same(turns.missing, [])
  const healthy = new ChaosTally(
    ['a', 'b'].map((name) => ({ name, healthy: true })),
    true,
  )
  healthy.add(scenario([injected('a', 'several'), injected('b', 'several')]))
  t.same(healthy.missing, [], 'healthy scenarios target no single member')
  const singleMember = new ChaosTally(named('a', 'b'), false)
  singleMember.add(scenario([injected('a', 'leader'), injected('b', 'leader')]))
  t.same(singleMember.missing, [], 'a single server has no followers')
})

/** Tests of the simulator's own checkers and summary. */
import t from '#tap'
import { ExpiryChecker } from './checkers/expiry.js'
import { checkHistory } from './checkers/history.js'
import { MutualExclusionChecker } from './checkers/mutual-exclusion.js'
import { checkMachineHistory } from './machine-history.js'
import { FAULTS, type FaultKind } from './nemesis/fault-kinds.js'
import { EVERY_KIND_SEEDS, replayCommand, report, runSeed, SIZES, Summary, WHOLE_RUN_SEEDS } from './seeds.js'

/** A seed of one member, which is quick to simulate. */
const QUICK_SEED = 192
const HISTORY_LINES = 400
const STEPS_MAX = 200_000

const simulated = runSeed(QUICK_SEED, { engine: 'raft', sizes: SIZES, twice: false, history: true })

t.test('the history check rejects a successful renewal after a release', async (t) => {
  const { history: whole, violation } = await simulated
  t.equal(violation, null)
  // To reject a history, the search must try every order, which is quick only for a short one.
  const history = `${whole.split('\n', HISTORY_LINES).join('\n')}\n`
  t.equal(checkHistory(history, STEPS_MAX).nonLinearizable, null)
  const released = history.split('\n').find((line) => /"type":"invoke".*"f":"release"/.test(line))!
  const { key, value, time } = JSON.parse(released)
  // By the end of these lines this fencing token is invalid, whatever else happened.
  const late = history.trimEnd().split('\n').at(-1)!
  const { time: endMs } = JSON.parse(late)
  t.ok(endMs > time)
  const again = { process: 'late', f: 'renew', key, value: { ...value, ttlMs: 1_000 }, time: endMs }
  const more = [
    { type: 'invoke', ...again },
    { type: 'ok', process: 'late', f: 'renew', value: true, time: endMs },
  ]
  const wrong = history + more.map((line) => `${JSON.stringify(line)}\n`).join('')
  t.match(checkHistory(wrong, STEPS_MAX).nonLinearizable ?? '', /no valid (order|position)/)
})

t.test('a run fails if a fault kind never occurred, or too many histories got no verdict', async (t) => {
  const { history, ...one } = await simulated
  const summarize = (
    seeds: number,
    kinds: readonly FaultKind[],
    undecided: number,
    admitted = 1,
  ): readonly string[] => {
    const summary = new Summary('raft')
    const injected = new Map(kinds.map((kind) => [kind, 1]))
    const progress = { calls: 1, steps: 1, busySteps: 1, restartSteps: 1, closes: 1 }
    const given = {
      injected,
      progress,
      handovers: 1,
      names: 100,
      undecided,
      admitted,
      admittedByKey: admitted,
      maps: admitted,
    }
    for (let i = 0; i < seeds; i++) summary.add({ ...one, history, ...given })
    return summary.coverageGaps
  }
  t.same(summarize(EVERY_KIND_SEEDS, FAULTS.raft, 1), [])
  t.match(summarize(EVERY_KIND_SEEDS, FAULTS.raft.slice(1), 1), [`never injected: ${FAULTS.raft[0]}`])
  t.same(summarize(EVERY_KIND_SEEDS, FAULTS.raft, 3), [])
  t.match(summarize(EVERY_KIND_SEEDS, FAULTS.raft, 4), [/^no verdict on 160 of 4000 histories, more than 3%/])
  t.same(summarize(WHOLE_RUN_SEEDS, FAULTS.raft, 1), [])
  t.match(summarize(WHOLE_RUN_SEEDS, FAULTS.raft, 2), [/^no verdict on 400 of 20000 histories, more than 1%/])
  t.same(summarize(EVERY_KIND_SEEDS, FAULTS.raft, 1, 0), [
    'no per-key quota admitted anything',
    'no pool map was read',
    'no quota admitted anything',
  ])
  const idle = new Summary('raft')
  idle.add({ ...one, history, handovers: 0, progress: { ...one.progress, busySteps: 0 } })
  t.ok(idle.allGaps.includes('progress was never checked for busySteps'))
  t.ok(idle.allGaps.includes('no handover waited for work'))
  t.same(summarize(EVERY_KIND_SEEDS - 1, [], 100), [], 'short runs are exempt')
})

t.test('the replay command includes non-default cluster sizes and engines', async (t) => {
  t.equal(replayCommand(7, SIZES), 'npm run sim -- --seeds 1 --from 7')
  t.equal(replayCommand(7, [5]), 'npm run sim -- --seeds 1 --from 7 --sizes 5')
  t.equal(replayCommand(7, [1, 3]), 'npm run sim -- --seeds 1 --from 7 --sizes 1,3')
  t.equal(replayCommand(7, SIZES, 'etcd'), 'npm run sim -- --seeds 1 --from 7 --engine etcd')
  const failed = { seed: 7, violation: { step: 1, atMs: 2, what: 'x' }, lastEvents: [] } as never
  t.match(report(failed, [1, 3]), /replay: npm run sim -- --seeds 1 --from 7 --sizes 1,3$/)
})

t.test('the expiry check allows for a watermark hold that began in the millisecond of the grant', async (t) => {
  const violations: string[] = []
  const invariants = { check: (holds: boolean, what: () => string) => void (holds || violations.push(what())) }
  const grants = [{ token: 1, endMs: 10_300, name: 'a' }]
  const model = { timeMs: 10_000, watermarkMs: 10_000, holdAtMs: 10_000, grants, delays: [] }
  const [leadership, times] = [{ leaderCount: 0 }, { healthyMs: 20_000, stalledMs: 0 }]
  const expiry = new ExpiryChecker({
    invariants,
    committedLog: { model },
    leadership,
    times,
    sweepPerEntryMax: 256,
  } as never)
  expiry.check()
  times.healthyMs += 1_500
  expiry.check()
  t.same(violations, [])
  times.healthyMs += 200
  expiry.check()
  t.match(violations, [/^late expiry: a with token 1/])
})

t.test('the workload shares leases, revokes single holders and reads several', async (t) => {
  const { sharedSeen, history } = await simulated
  t.ok(sharedSeen >= 10, `${sharedSeen} grants and renewals overlapped with another holder`)
  t.match(history, /"f":"revoke","key":"[^"]+","value":{"token"/)
  t.match(history, /"f":"get","value":\[\d+,\d+/)
})

t.test('the state machine passes the history and event checks with mixed slots', async (t) => {
  const results = [1, 2, 3, 4, 5].map(checkMachineHistory)
  t.same(
    results.flatMap(({ violations }) => violations),
    [],
  )
  t.ok(results.some(({ holdersMax }) => holdersMax >= 4))
})

t.test('the mutual exclusion check counts the clients that rely on a lease at one instant', async (t) => {
  type Reliance = readonly [fromMs: number, untilMs: number, slot: number, slots: number]
  const violationsOf = (...grants: Reliance[]): string[] => {
    const violations: string[] = []
    const fail = (what: string) => void violations.push(what)
    const invariants = { fail, check: (holds: boolean, what: () => string) => holds || fail(what()) }
    const scheduler = { nowMs: 0 }
    const checker = new MutualExclusionChecker(scheduler as never, invariants as never)
    for (const [at, [fromMs, untilMs, slot, slots]] of grants.entries()) {
      scheduler.nowMs = fromMs
      checker.recordTerms(at + 1, { slot, slots })
      checker.recordGrant(`c${at}`, 'a', at + 1, untilMs)
    }
    return violations
  }
  t.same(violationsOf([0, 10, 0, 2], [1, 20, 1, 3], [10, 20, 0, 3], [11, 20, 2, 3], [20, 30, 0, 1]), [])
  t.match(violationsOf([0, 10, 0, 2], [1, 20, 1, 3], [9, 20, 2, 3]), [
    /^3 holders, but one has slots 2: a is held by c0/,
  ])
  t.match(violationsOf([0, 10, 1, 5], [1, 20, 0, 1]), [/^2 holders, but one has slots 1/])
  t.match(violationsOf([0, 10, 1, 5], [1, 20, 1, 5]), [/^two holders in slot 1/])
  t.match(violationsOf([0, 10, 2, 2]), [/^a holder with slots 2 is in slot 2/])
})

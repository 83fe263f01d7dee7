/** Tests of the checkers for progress and running work, and of the definition of a healthy cluster. */
import type { HistoryEvent } from '@leasehold/protocol'
import t from '#tap'
import { ClusterHealth, SETTLE_MS } from './checkers/health.js'
import type { Invariants } from './checkers/invariant.js'
import { ProgressChecker, type Subject } from './checkers/progress.js'
import { RunningWorkChecker } from './checkers/running-work.js'
import type { Member } from './env/member.js'
import { Scheduler } from './env/scheduler.js'

const SUBJECT: Subject = { name: 'p', ttlMs: 3_000, blockedUntilMs: 0, stalledUntilMs: 0 }

function setUp(size = 3) {
  const violations: string[] = []
  const invariants = { check: (holds: boolean, what: () => string) => holds || violations.push(what()) } as never
  const scheduler = new Scheduler()
  const members = Array.from({ length: size }, () => ({ host: {}, running: true, undoDamage: null }) as Member)
  const fault = { active: false }
  const health = new ClusterHealth({ scheduler, members, hasActiveFault: () => fault.active, isExcluded: () => false })
  const progress = new ProgressChecker(scheduler, invariants, health)
  scheduler.nowMs = 20_000
  return { violations, invariants: invariants as Invariants, scheduler, members, fault, health, progress }
}

t.test('a cluster is healthy once it has settled after its last fault', async (t) => {
  const { scheduler, fault, health } = setUp()
  t.equal(health.isHealthySince(SETTLE_MS), true)
  fault.active = true
  t.equal(health.isHealthy, false)
  fault.active = false
  scheduler.nowMs += SETTLE_MS - 1
  t.equal(health.isHealthy, false)
  scheduler.nowMs += 101
  t.same([health.isHealthy, health.isHealthySince(scheduler.nowMs - 101)], [true, false])
  t.equal(health.healthyMs, 20_000 - SETTLE_MS + 100)
})

t.test('a member may be down only for a graceful restart, and only if it is not alone', async (t) => {
  const isHealthy = (size: number, restarting: boolean): boolean => {
    const { members, health } = setUp(size)
    members[0]!.host = null
    health.restarting = restarting ? members[0]! : null
    return health.isHealthy
  }
  t.same([isHealthy(3, true), isHealthy(3, false), isHealthy(1, true)], [true, false, false])
})

t.test('a failed call, a lost lease and an unfinished close are violations on a healthy cluster', async (t) => {
  const { violations, progress } = setUp()
  const busy = { ...SUBJECT, blockedUntilMs: 19_500 }
  progress.checkCall(busy, 'acquire', 19_000, 'UNREACHABLE')
  progress.checkStep(busy, 17_000, 'expired')
  progress.checkClose(SUBJECT, 19_000, [7])
  t.match(violations, [/acquire of p.*UNREACHABLE/, /p loses a lease.*expired/, /left tokens 7 to expire/])
  t.same(progress.counts, { calls: 1, steps: 1, busySteps: 1, restartSteps: 0, closes: 1 })
})

t.test('a fault or a long stall excuses only what overlaps with it', async (t) => {
  const { violations, scheduler, health, progress } = setUp()
  progress.checkStep({ ...SUBJECT, stalledUntilMs: 17_001 }, 17_000, 'stalled')
  health.recordFault()
  scheduler.nowMs = 40_000
  progress.checkCall(SUBJECT, 'acquire', 20_000 + SETTLE_MS - 1, 'too early')
  t.same([violations, progress.counts.calls, progress.counts.steps], [[], 0, 0])
  progress.checkCall({ ...SUBJECT, stalledUntilMs: 17_001 }, 'acquire', 20_000 + SETTLE_MS, 'late')
  t.match(violations, [/late$/])
})

t.test('a lease may be freed under running work only by a handover that gives up, and reports it', async (t) => {
  const violationsOf = (handover: 'none' | 'waits' | 'gives up' | 'hides it', stopsFirst: boolean): string[] => {
    const { violations, invariants } = setUp()
    const checker = new RunningWorkChecker(invariants)
    const stop = checker.begin(1)
    const onDrained = handover === 'none' ? null : checker.beginHandover(1, () => handover !== 'waits')
    if (stopsFirst) stop()
    checker.checkEvent({ type: 'released', name: 'a', token: 1 } as HistoryEvent)
    if (!stopsFirst) stop()
    if (handover === 'hides it') onDrained!()
    return violations
  }
  t.same([violationsOf('none', true), violationsOf('waits', true), violationsOf('gives up', false)], [[], [], []])
  t.match(violationsOf('none', false), [/released while its work is running/])
  t.match(violationsOf('waits', false), [/released while its work is running/])
  t.match(violationsOf('hides it', false), [/reports that it waited/])
})

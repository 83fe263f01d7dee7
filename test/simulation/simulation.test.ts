/** Tests of the simulator's own checkers and summary. fixed-seeds.test.ts runs the simulations. */
import t from 'tap'
import { Dues } from './checkers/expiry.js'
import { judged } from './checkers/history.js'
import { FAULTS, type FaultKind } from './nemesis/fault-kinds.js'
import { EVERY_KIND_SEEDS, playSeed, replayOf, report, SIZES, Summary, WHOLE_RUN_SEEDS } from './seeds.js'

/** A seed whose history is short and quick to check. */
const TOLD_SEED = 2
const STEPS_MAX = 200_000
const LONG = { timeout: 900_000 }
t.setTimeout(LONG.timeout)

const told = playSeed(TOLD_SEED, { sizes: SIZES, twice: false, history: true })

t.test('the history check rejects a successful renewal after a release', LONG, async (t) => {
  const { history, breach } = await told
  t.equal(breach, null)
  t.equal(judged(history, STEPS_MAX).unorderable, null)
  const released = history.split('\n').find((line) => /"type":"invoke".*"f":"release"/.test(line))!
  const { key, value, time } = JSON.parse(released)
  // By the end of the run this fencing token is invalid, whatever else happened.
  const late = history.trimEnd().split('\n').at(-1)!
  const { time: endMs } = JSON.parse(late)
  t.ok(endMs > time)
  const again = { process: 'late', f: 'renew', key, value: { ...value, ttlMs: 1_000 }, time: endMs }
  const more = [
    { type: 'invoke', ...again },
    { type: 'ok', process: 'late', f: 'renew', value: true, time: endMs },
  ]
  const wrong = history + more.map((line) => `${JSON.stringify(line)}\n`).join('')
  t.match(judged(wrong, STEPS_MAX).unorderable ?? '', /fits? (in no order|nowhere)/)
})

t.test(
  'a run fails if a fault kind never occurred, or too many histories got no verdict',
  async (t) => {
    const { history, ...one } = await told
    const summed = (worlds: number, kinds: readonly FaultKind[], untold: number, admitted = 1): readonly string[] => {
      const summary = new Summary()
      const injected = new Map(kinds.map((kind) => [kind, 1]))
      const given = { injected, names: 100, untold, admitted, admittedByKey: admitted, maps: admitted }
      for (let i = 0; i < worlds; i++) summary.add({ ...one, history, ...given })
      return summary.shortfalls
    }
    t.same(summed(EVERY_KIND_SEEDS, FAULTS, 1), [])
    t.match(summed(EVERY_KIND_SEEDS, FAULTS.slice(1), 1), [`never injected: ${FAULTS[0]}`])
    t.same(summed(EVERY_KIND_SEEDS, FAULTS, 3), [])
    t.match(summed(EVERY_KIND_SEEDS, FAULTS, 4), [/^no verdict on 160 of 4000 histories, more than 3%/])
    t.same(summed(WHOLE_RUN_SEEDS, FAULTS, 1), [])
    t.match(summed(WHOLE_RUN_SEEDS, FAULTS, 2), [/^no verdict on 400 of 20000 histories, more than 1%/])
    t.same(summed(EVERY_KIND_SEEDS, FAULTS, 1, 0), [
      'no per-key quota admitted anything',
      'no pool map was read',
      'no quota admitted anything',
    ])
    t.same(summed(EVERY_KIND_SEEDS - 1, [], 100), [], 'short runs are exempt')
  },
)

t.test(
  'the replay command includes non-default cluster sizes',
  async (t) => {
    t.equal(replayOf(7, SIZES), 'npm run sim -- --seeds 1 --from 7')
    t.equal(replayOf(7, [5]), 'npm run sim -- --seeds 1 --from 7 --sizes 5')
    t.equal(replayOf(7, [1, 3]), 'npm run sim -- --seeds 1 --from 7 --sizes 1,3')
    const failed = { seed: 7, breach: { step: 1, atMs: 2, what: 'x' }, lastEvents: [] } as never
    t.match(report(failed, [1, 3]), /replay: npm run sim -- --seeds 1 --from 7 --sizes 1,3$/)
  },
)

t.test('the expiry check allows for a watermark hold that began in the millisecond of the grant', async (t) => {
  const broken: string[] = []
  const claims = { hold: (holds: boolean, what: () => string) => void (holds || broken.push(what())) }
  const grants = [{ token: 1, endMs: 10_300, name: 'a' }]
  const model = { timeMs: 10_000, watermarkMs: 10_000, holdAtMs: 10_000, grants, delays: [] }
  const [reigns, times] = [{ changes: 0 }, { wellMs: 20_000, stillMs: 0 }]
  const dues = new Dues({ claims, ledger: { model }, reigns, times, sweepPerEntryMax: 256 } as never)
  dues.look()
  times.wellMs += 1_500
  dues.look()
  t.same(broken, [])
  times.wellMs += 200
  dues.look()
  t.match(broken, [/^late expiry: a with token 1/])
})

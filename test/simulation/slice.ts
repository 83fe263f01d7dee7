/**
 * Simulated worlds as tests: what `npm test` plays is the same each time, `npm run test:long` plays others for each commit, in several
 * files, so that they run side by side. More worlds: npm run sim.
 */
import t from 'tap'
import { SEED } from '../support/seed.js'
import { report, SIZES, Summary } from './seeds.js'
import { Lane } from './worker-pool.js'

/** At least EVERY_KIND_SEEDS: every kind of fault must show in each slice. */
const SLICE_SEEDS = 50
/** A minute on an idle machine; a busy one may take its time. */
const LONG = { timeout: 900_000 }

/** Slice 1 holds the first 50 seeds, and so on. */
export const playSlice = (slice: number): void =>
  playWorlds({ first: SEED + (slice - 1) * SLICE_SEEDS, worlds: SLICE_SEEDS, twice: 5 })

/** So many of the worlds are played `twice`. */
export function playWorlds({ first, worlds, twice }: { first: number; worlds: number; twice: number }): void {
  t.setTimeout(LONG.timeout)
  t.test('whatever fails, no claim breaks, every world heals, and a seed does the same twice', LONG, async (t) => {
    const summary = new Summary()
    const lane = new Lane()
    t.teardown(() => lane.end())
    for (let seed = first; seed < first + worlds && summary.failed === 0; seed++) {
      const outcome = (await lane.play(seed, { sizes: SIZES, twice: seed < first + twice }))!
      summary.add(outcome)
      if (outcome.breach !== null) t.fail(report(outcome, SIZES))
    }
    for (const line of summary.lines()) t.comment(line)
    if (summary.failed === 0)
      t.equal(summary.shortfalls.join(), '', 'every kind of fault was injected, and histories were judged')
    t.equal(summary.failed, 0, `${summary.passed} worlds, the first of them ${first}`)
  })
}

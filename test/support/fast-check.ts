/**
 * fast-check with a fixed seed, so that runs are reproducible, and with run counts that follow the effort. `npm test`
 * uses seed 1, and `npm run test:long` derives the seed from the commit. TEST_SEED=N overrides both.
 */
import fc from 'fast-check'
import { scaled } from './effort.js'
import { SEED } from './seed.js'

const RUNS_DEFAULT = 100

fc.configureGlobal({ seed: SEED })

/** fast-check's `assert`, with `numRuns` as the count at full effort. */
export const assert = (<Ts>(property: fc.IRawProperty<Ts>, parameters: fc.Parameters<Ts> = {}) =>
  fc.assert(property, { ...parameters, numRuns: scaled(parameters.numRuns ?? RUNS_DEFAULT) })) as typeof fc.assert

const block = (from: number) => ({ num: 95, build: (at: number) => String.fromCodePoint(from + at) })
/** Code points of every UTF-8 length. */
const unit = fc.mapToConstant(...[0x20, 0xc0, 0x410, 0x4e00, 0x1f600].map(block))

/** At quick effort, avoids the units that span all of Unicode: fast-check takes over a second to index each. */
export const string: typeof fc.string = (limits = {}) =>
  fc.string(limits.unit === 'grapheme' || limits.unit === 'binary' ? scaled(limits, { ...limits, unit }) : limits)

export * from 'fast-check'
export * as default from './fast-check.js'

/**
 * fast-check for every test: what is generated follows from one number, so that a run gives the same result as the one before. `npm test`
 * leaves it at 1; `npm run test:long` derives it from the commit; TEST_SEED=N in front of either, or of a single file, sets it.
 */
import fc from 'fast-check'
import { SEED } from './seed.js'

fc.configureGlobal({ seed: SEED })

export { default } from 'fast-check'

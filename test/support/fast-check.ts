/**
 * fast-check with a fixed seed, so that runs are reproducible. `npm test` uses 1, and `npm run test:long` derives the
 * seed from the commit. TEST_SEED=N overrides both, and also works for a single file.
 */
import fc from 'fast-check'
import { SEED } from './seed.js'

fc.configureGlobal({ seed: SEED })

export { default } from 'fast-check'

/** The readiness table for every role in clusters of 1, 3 and 5. */
import { testReadiness } from './support/readiness.js'

for (const role of ['leader', 'learner'] as const) testReadiness(1, role)
for (const size of [3, 5]) {
  for (const role of ['leader', 'follower', 'learner', 'replacement'] as const) testReadiness(size, role)
}

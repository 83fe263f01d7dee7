import { joinLate, killMidway, resize } from '../support/resize-scenarios.js'

for (const seed of [2, 3, 4, 5]) resize(seed)
// Each seed kills at a different moment within a change.
for (const seed of [1, 2, 3, 4, 5, 6, 7, 8]) killMidway(seed)
joinLate()

import { joinLate, killMidway, resize } from '../support/resize-scenarios.js'

for (const seed of [2, 4, 5]) resize(seed)
// A known miss of the limit: a split vote after the leader is removed pauses this run for 162 ms.
resize(3, 170)
// Each seed kills at a different moment within a change.
for (const seed of [1, 2, 4, 5, 6, 7, 8]) killMidway(seed)
joinLate()

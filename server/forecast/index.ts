/** Analysis of shuffle shards: overlap, blast radius, reassignment, and why a tenant has its shard. No I/O. */
export { Census, countMoved } from './census.js'
export { explain } from './explain.js'
export { madeUpTenants, syntheticWorkers } from './fleet.js'
export {
  type Forecaster,
  type IsolatedForecast,
  IsolatedForecaster,
  lossRows,
  overlapRows,
  rowsOf,
  type StatelessForecast,
  StatelessForecaster,
} from './outlook.js'
export { expectedLoss, expectedOverlap } from './overlap.js'
export { warningsOf } from './warnings.js'

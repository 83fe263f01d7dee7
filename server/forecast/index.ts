/** Analysis of shuffle shards: overlap, blast radius, reassignment, and why a tenant has its shard. No I/O. */

export { explain } from './explain.js'
export {
  type Forecaster,
  type IsolatedForecast,
  IsolatedForecaster,
  lossRows,
  overlapRows,
  rowsOf,
  type StatelessForecast,
  StatelessForecaster,
} from './forecaster.js'
export { expectedLoss, expectedOverlap } from './overlap.js'
export { Census, countMoved } from './shard-stats.js'
export { madeUpTenants, syntheticWorkers } from './synthetic.js'
export { poolWarnings } from './warnings.js'

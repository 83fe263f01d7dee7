/** Analysis of shuffle shards: overlap, blast radius, reassignment, and why a tenant has its shard. No I/O. */
export { Census, countMoved } from './census.js'
export { type DealtWorker, type Explanation, explain } from './explain.js'
export { addWorkers, madeUpTenants, syntheticWorkers } from './fleet.js'
export {
  type Forecast,
  type Forecaster,
  type IsolatedForecast,
  IsolatedForecaster,
  lossRows,
  overlapRows,
  type Row,
  rowsOf,
  type StatelessForecast,
  StatelessForecaster,
} from './outlook.js'
export { expectedLoss, expectedOverlap } from './overlap.js'
export { type PoolWarning, warningsOf } from './warnings.js'

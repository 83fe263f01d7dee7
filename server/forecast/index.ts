/** What the shards of many tenants come to, and why each is as it is. Pure. */
export { Census, movedBetween } from './census.js'
export { type Dealt, type Explanation, explain } from './explain.js'
export { joined, madeUpTenants, syntheticWorkers } from './fleet.js'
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

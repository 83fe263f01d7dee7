/** All scenarios, in the order in which `--help` lists them. */
import type { Scenario } from '../scenario.js'
import { allowance } from './allowance.js'
import { check } from './check.js'
import { etcdFailover, failover, postgresFailover } from './failover.js'
import { fairness } from './fairness.js'
import { features } from './features.js'
import { gateway } from './gateway.js'
import { goLibraries } from './go.js'
import { heavy } from './heavy.js'
import { lease } from './lease.js'
import { libraries, pythonLibraries } from './libraries.js'
import { load } from './load.js'
import { memory } from './memory.js'
import { overload } from './overload.js'
import { partitions } from './partitions.js'
import { peerFailover } from './peer-failover.js'
import { peers } from './peers.js'
import { onPostgres } from './postgres.js'
import { quota } from './quota.js'
import { scale } from './scale.js'
import { schedules } from './schedules.js'
import { shards } from './shards.js'
import { subscribers } from './subscribers.js'
import { takesOnThree } from './takes.js'
import { totals } from './totals.js'
import { usageTable } from './usage-table.js'

export const SCENARIOS: readonly Scenario[] = [
  lease,
  check,
  features,
  partitions,
  schedules,
  failover,
  overload,
  peers,
  libraries,
  load,
  pythonLibraries,
  goLibraries,
  takesOnThree,
  memory,
  quota,
  fairness,
  totals,
  allowance,
  subscribers,
  heavy,
  gateway,
  shards,
  etcdFailover,
  postgresFailover,
  onPostgres,
  usageTable,
  peerFailover,
  scale,
]

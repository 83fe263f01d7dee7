/** Interface to a competing service under the same workload: a three-member cluster, with connections to its leader. */
import type { Unit } from '../load/driver.js'

export interface CompetitorCluster {
  /** Each unit is one cycle: acquire a lock that ends with its owner, under a new name, and release it. */
  cycles(label: string): Unit
  /** Acquires `count` leases; each unit then renews one. Null if the service has no comparable renewal. */
  renewals(count: number): Promise<Unit | null>
  close(): Promise<void>
}

export interface Competitor {
  readonly name: string
  /** How the service is set up and driven, for the note under the table. */
  readonly about: string
  /** Returns why the service cannot run on this machine, or null if it can. */
  unavailableReason(): string | null
  /** Starts a cluster with its data directories under `parent`. */
  start(parent: string, connections: number): Promise<CompetitorCluster>
}

export const COMPETITOR_MEMBERS = 3

/** Checks that a partition has at most one valid owner, and that two counts never run together. */
import type { Lease } from '@leasehold/client'
import type { TakeCluster } from '../takes/cluster.js'

/** One worker's ownership of one partition, as its application sees it. */
export interface Tenure {
  readonly worker: string
  readonly partition: number
  readonly count: number
  readonly lease: Lease
  /** In true time, the end of the validity that the running call was promised. 0 between calls. */
  promisedUntilMs: number
  /** When its last round succeeded. */
  ranMs: number
}

const describe = ({ worker, partition, count, lease }: Tenure): string =>
  `partition ${partition} of ${count} on ${worker} (token ${lease.token})`

export class OwnershipChecker {
  /** Every tenure so far, by fencing token. */
  readonly tenures = new Map<number, Tenure>()
  /** When a round of each partition last succeeded. */
  readonly ranMs = new Map<number, number>()
  readonly #cluster: TakeCluster

  constructor(cluster: TakeCluster) {
    this.#cluster = cluster
  }

  /** Checks the start of `setup` or a round. A crashed or paused worker is an owner for as long as its lease is valid. */
  checkCall(tenure: Tenure): void {
    const { invariants, scheduler } = this.#cluster
    this.tenures.set(tenure.lease.token, tenure)
    invariants.check(tenure.lease.remainingMs() > 0, () => `${describe(tenure)} runs without a valid lease`)
    for (const other of this.tenures.values()) {
      if (other === tenure || (other.count === tenure.count && other.partition !== tenure.partition)) continue
      if (other.promisedUntilMs <= scheduler.nowMs && other.lease.remainingMs() === 0) continue
      const what = other.count === tenure.count ? 'two owners' : 'two counts'
      invariants.fail(`${what}: ${describe(tenure)} runs beside ${describe(other)}`)
    }
  }
}

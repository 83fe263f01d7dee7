/** The scenarios of a published run. They take about 45 minutes on two idle cores. */

export interface PlannedStep {
  readonly scenario: string
  readonly seconds: number
  readonly shrink?: number
  /** Fresh starts. Default: 1. */
  readonly repeats?: number
}

export const PLAN: readonly PlannedStep[] = [
  { scenario: 'peers', seconds: 2, repeats: 3 },
  { scenario: 'libraries', seconds: 2, repeats: 3 },
  { scenario: 'postgres', seconds: 2, repeats: 3 },
  { scenario: 'takes', seconds: 2, repeats: 3 },
  { scenario: 'allowance', seconds: 2.5, repeats: 3 },
  { scenario: 'gateway', seconds: 2, repeats: 3 },
  { scenario: 'memory', seconds: 1 },
  { scenario: 'check', seconds: 1 },
  // Five failovers of each kind.
  { scenario: 'postgres-failover', seconds: 1, shrink: 4 },
  { scenario: 'failover', seconds: 1, shrink: 4 },
  { scenario: 'etcd-failover', seconds: 1, shrink: 4 },
  { scenario: 'peer-failover', seconds: 1, shrink: 4 },
  { scenario: 'overload', seconds: 3 },
]

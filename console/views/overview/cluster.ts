/** The responses that the overview shows, and the state of each member. */

/** The threshold of the LeaseholdMemberLagging alert. Members report once a second, so a busy one seems to lag a little. */
export const LAG_MAX = 100_000

export interface Member {
  /** Not unique: while a directory is being replaced, the old and the new one are both listed. */
  readonly id: string
  readonly directoryId: string
  readonly role: 'leader' | 'follower' | 'learner'
  readonly url: string | null
  readonly voter: boolean
  readonly appliedIndex: number | null
  readonly reached: boolean | null
  readonly format: number | null
  readonly holdsFormat: boolean
}

/** The response of `GET /v1/cluster`: one member's view. */
export interface Cluster {
  readonly leader: string | null
  readonly term: number
  readonly commitIndex: number
  readonly members: readonly Member[]
  readonly leases: number
  readonly waiters: number
  readonly version: string
  readonly format: number
  readonly backup: { readonly takenAtMs: number | null; readonly ageMs: number } | null
  readonly etcd?: { readonly problem: string | null; readonly usedBytes: number | null; readonly quotaBytes: number }
}

/** The response of `GET /v1/cluster/activity`. */
export interface Activity {
  /** The member that responded. */
  readonly member: string
  /** The members whose rates and problems are included. */
  readonly members: readonly string[]
  readonly stepMs: number
  readonly endAt: string
  readonly series: Readonly<Record<'requests' | 'rejected' | 'throttled' | 'failed', readonly number[]>>
  readonly problems: readonly {
    readonly severity: 'warning' | 'critical'
    readonly code: string
    readonly detail: string
  }[]
}

/** How many log entries the member is behind, or null if that is not known. */
export function lagOf({ appliedIndex, reached }: Member, { commitIndex, members }: Cluster): number | null {
  if (appliedIndex === null || reached === false) return null
  // The responding member may itself be the one that is behind.
  return Math.max(commitIndex, ...members.map((member) => member.appliedIndex ?? 0)) - appliedIndex
}

export function stateOf(member: Member, cluster: Cluster): 'Reachable' | 'Behind' | 'Unreachable' | 'Unknown' {
  if (member.reached === null) return 'Unknown'
  if (!member.reached) return 'Unreachable'
  return (lagOf(member, cluster) ?? 0) > LAG_MAX ? 'Behind' : 'Reachable'
}

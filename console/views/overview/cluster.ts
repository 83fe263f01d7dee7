/** The responses that the overview shows, and the state of each member. */
import type { Body } from '@leasehold/server/bodies'

/** The threshold of the LeaseholdMemberLagging alert. Members report once a second, so a busy one seems to lag a little. */
export const LAG_MAX = 100_000

/** `id` is not unique: while a directory is being replaced, the old and the new one are both listed. */
export type Member = Body<'Member'>
export type Cluster = Body<'Cluster'>
export type Activity = Body<'Activity'>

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
